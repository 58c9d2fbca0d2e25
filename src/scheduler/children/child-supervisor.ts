/**
 * Admits the children that runs have asked for, records their outcomes and wakes their parents. Any number of processes may
 * supervise one parent. Each acts on the events that it sees, and a stored timer covers those that a crash has lost.
 */

import { canRetry } from "../../run/classify-run-end.ts";
import type { ParentRef } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { endInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { InFlightChildren } from "./in-flight-children.ts";
import { type Change, SupervisedParent } from "./supervised-parent.ts";

export class ChildSupervisor {
  readonly #host: ChildHost;
  readonly #inFlight: InFlightChildren = new InFlightChildren();
  /** The parents in memory, by thread and run ID. */
  readonly #threads: Map<string, Map<string, SupervisedParent>> = new Map();
  /** The parents that take turns as room in the queue frees up. */
  readonly #blocked: Set<SupervisedParent> = new Set();
  #closed = false;

  constructor(host: ChildHost) {
    this.#host = host;
  }

  /** See `SupervisedParent.sync`. */
  async sync(parent: ParentRef, change: Change): Promise<boolean> {
    return !this.#closed && (await this.#supervise(parent).sync(change));
  }

  /** Call this for every run. Without `end`, its outcome is read from the store. */
  onRunEnded(spec: SpecSummary, end?: RunEnd): void {
    if (this.#closed) return;
    const { threadId, parent } = spec;
    if (parent) {
      this.#inFlight.delete(threadId);
      const [next] = this.#blocked;
      const own = this.#supervise(parent);
      if (next && next !== own && this.#blocked.delete(next)) void next.sync("log");
      own.onChildEnded(spec, end);
    }
    if (mayAffectChildren(end)) this.#supervise({ threadId, runId: spec.runId });
    for (const supervised of this.#threads.get(threadId)?.values() ?? []) void supervised.sync("parent");
  }

  close(): void {
    this.#closed = true;
    for (const parents of this.#threads.values()) for (const parent of parents.values()) parent.release();
  }

  #supervise({ threadId, runId }: ParentRef): SupervisedParent {
    const parents = this.#threads.get(threadId) ?? new Map<string, SupervisedParent>();
    const known = parents.get(runId);
    if (known) return known;
    const parent: SupervisedParent = new SupervisedParent(this.#host, { threadId, runId }, this.#inFlight, {
      onPass: (isBlocked) => {
        this.#blocked.delete(parent);
        if (isBlocked) this.#blocked.add(parent);
      },
      onReleased: () => {
        this.#blocked.delete(parent);
        // A pass that was running at the release reports it again.
        if (parents.get(runId) !== parent) return;
        if (parents.delete(runId) && parents.size === 0) this.#threads.delete(threadId);
      },
    });
    this.#threads.set(threadId, parents.set(runId, parent));
    return parent;
  }
}

/** Whether the run is waiting for children, or may have ended work that started some in another process. */
function mayAffectChildren(end: RunEnd | undefined): boolean {
  if (end?.status === "interrupted") return endInterrupts(end).some(({ wait }) => wait?.kind === "child");
  return !end || (canRetry(end.status) && (end.attempt > 1 || end.status === "cancelled"));
}
