/** Lets only one process migrate a store. The lease is a document whose version its holder keeps changing. */

import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { writeDocument } from "../run/store/collections.ts";
import type { Saver } from "../storage/checkpoint/saver.ts";
import { Poller } from "../util/concurrency/poller.ts";

export const migrationLeaseKey = "feature/migration";
const value = new TextEncoder().encode('{"format":1}');
const renewalMs = 1_000;

export class MigrationLease {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #poller: Poller;
  #version: string | null;
  /** A renewal whose response was lost is repeated with the same version. */
  #nextVersion: string | undefined;
  #lost: AgentmaticError | undefined;

  /** `abandoned` is the version that a dead holder has left, or null. */
  constructor(saver: Saver, ports: Ports, abandoned: string | null) {
    this.#saver = saver;
    this.#ports = ports;
    this.#version = abandoned;
    const poll = async () => void (await this.#renew());
    this.#poller = new Poller({ ports, intervalMs: renewalMs, subject: "the migration's lease", poll });
  }

  /** Throws `FailedPrecondition` if another process has taken the lease first. */
  async acquire(): Promise<void> {
    await this.#renew();
    this.check();
    this.#poller.start(renewalMs);
  }

  /** Throws `FailedPrecondition` if another process has taken the lease over. */
  check(): void {
    if (this.#lost) throw this.#lost;
  }

  /** Stops renewing the lease, and deletes it if this process still holds it. */
  async release(): Promise<void> {
    await this.#poller.close();
    if (this.#nextVersion !== undefined) await this.#renew();
    this.check();
    await this.#saver.deleteDocument(migrationLeaseKey, this.#version!);
  }

  async #renew(): Promise<void> {
    if (this.#lost) return;
    this.#nextVersion ??= this.#ports.ids.next();
    const version = this.#nextVersion;
    try {
      await writeDocument(this.#saver, { key: migrationLeaseKey, version, expected: this.#version, value });
      [this.#version, this.#nextVersion] = [version, undefined];
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
      this.#lost = migrationRunningError();
    }
  }
}

export function migrationRunningError(): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", "Another process is migrating the store. Wait for it to finish.", {
    details: { reason: "migration-running" },
  });
}
