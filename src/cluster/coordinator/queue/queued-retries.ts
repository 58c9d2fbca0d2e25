/**
 * A retry that applies its run's input waits for a busy thread as a due pause. The wake-up job finds it eventually, but this starts it as
 * soon as the coordinator that accepted it sees the thread's run end.
 */

import type { Ports } from "../../../ports.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { awaitsItsTurn } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { wakeRun } from "../../../storage/waits/wake-run.ts";

interface WakingCoordinator {
  readonly id: string;
  readonly saver: Saver;
  readonly ports: Ports;
  begin(record: RunRecord): Promise<void>;
}

export class QueuedRetries {
  readonly #coordinator: WakingCoordinator;
  readonly #runIdsByThread: Map<string, readonly string[]> = new Map();

  constructor(coordinator: WakingCoordinator) {
    this.#coordinator = coordinator;
  }

  /** Does nothing unless the run is waiting for its thread. */
  add({ spec: { runId, threadId }, state }: RunRecord): void {
    if (awaitsItsTurn(state))
      this.#runIdsByThread.set(threadId, [...(this.#runIdsByThread.get(threadId) ?? []), runId]);
  }

  onRunStopped(threadId: string): void {
    const runIds = this.#runIdsByThread.get(threadId);
    // After a failure, the runs are left to the wake-up job.
    if (runIds && this.#runIdsByThread.delete(threadId)) this.#wake(runIds).catch(() => undefined);
  }

  async #wake(runIds: readonly string[]): Promise<void> {
    const { id: coordinator, saver, ports } = this.#coordinator;
    for (const runId of runIds) {
      const run = await saver.getRun(runId, { omitInput: true });
      if (!run || !awaitsItsTurn(run.state)) continue;
      const stored = await wakeRun(saver, run, { coordinator, atMs: ports.clock.wallMs() });
      this.add(stored ?? run);
      if (stored) await this.#coordinator.begin(stored);
    }
  }
}
