/**
 * The task functions of a run that have not returned yet. A timeout or a cancellation only asks them to stop, so a workflow with
 * `concurrency` or `key` waits for them before it lets other work begin.
 */

import type { Ports } from "../../ports.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";

/** A function that never returns must not block its limit or key for ever. */
const stopGraceMs = 30_000;

export class ExecutingTasks {
  readonly #ports: Ports;
  readonly #runId: string;
  readonly #results: Set<Promise<unknown>> = new Set();

  constructor(ports: Ports, runId: string) {
    this.#ports = ports;
    this.#runId = runId;
  }

  add(result: Promise<unknown>): void {
    const remove = () => this.#results.delete(result);
    this.#results.add(result);
    result.then(remove, remove);
  }

  /** Waits for one function, or else for all. A function that outlasts the grace period is not waited for again. */
  async awaitReturn(result?: Promise<unknown>): Promise<void> {
    const { timers, logger } = this.#ports;
    const pending = [...this.#results].filter((each) => each === (result ?? each));
    if (pending.length === 0 || (await orTimeout(Promise.allSettled(pending), timers, stopGraceMs))) return;
    for (const each of pending) this.#results.delete(each);
    const text = "A task has not returned since ctx.signal was aborted; the next run or retry may overlap it";
    logger.log("warn", text, { runId: this.#runId, waitedMs: stopGraceMs });
  }
}
