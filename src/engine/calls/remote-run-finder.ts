/** Looks in a task's own store for the run that the task awaits through a server. */

import { withoutZone, zoned, zoneOf } from "../../run/ids.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { findRunTenant } from "../../storage/waits/thread-tenant.ts";
import type { RemoteWait } from "../graph/nodes/remote-wait.ts";

export class RemoteRunFinder {
  readonly #saver: Saver;
  readonly #wait: RemoteWait;
  #tenant: Promise<string | undefined> | undefined;

  constructor(saver: Saver, wait: RemoteWait) {
    this.#saver = saver;
    this.#wait = wait;
  }

  /** A tenant's token means the ID under its tenant's prefix, or else a run that a backend has submitted for that tenant. */
  async find(): Promise<RunRecord | undefined> {
    const { runId } = this.#wait;
    const read = (id: string) => this.#saver.getRun(id, { omitInput: true });
    const tenant = await this.#readTenant();
    if (tenant === undefined) return await read(runId);
    const prefixed = await read(zoned(zoneOf(runId), `${tenant}/${withoutZone(runId)}`));
    if (prefixed) return prefixed;
    const run = await read(runId);
    return run && (await findRunTenant(this.#saver, run.spec)) === tenant ? run : undefined;
  }

  /** After a failure, the next call asks again. The wait itself reports a server that stays unreachable. */
  #readTenant(): Promise<string | undefined> {
    this.#tenant ??= this.#wait.readTenant().catch(() => {
      this.#tenant = undefined;
      return undefined;
    });
    return this.#tenant;
  }
}
