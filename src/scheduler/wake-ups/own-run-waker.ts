/** Wakes only the runs that have paused in this process, for an app that does no background work for others. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import { backgroundPorts, sleep } from "../../ports.ts";
import { awaitWakeUp, isDue } from "../../storage/waits/await-wake-up.ts";
import { wakeRun } from "../../storage/waits/wake-run.ts";

/** The delay before another try, after a failure or while another run holds the thread. */
const retryMs = 1_000;

export class OwnRunWaker {
  readonly #coordinator: CoordinatorCore;
  /** By run ID, what ends the watch of its latest pause. */
  readonly #watches: Map<string, AbortController> = new Map();
  #closed = false;

  constructor(coordinator: CoordinatorCore) {
    this.#coordinator = coordinator;
  }

  /** Wakes the run once its current pause is due. Never rejects. */
  async watch(runId: string): Promise<void> {
    if (this.#closed) return;
    const ports = backgroundPorts(this.#coordinator.ports);
    const watch = new AbortController();
    this.#watches.get(runId)?.abort();
    this.#watches.set(runId, watch);
    while (!watch.signal.aborted) {
      try {
        if (await this.#wakeWhenDue(runId, watch.signal)) break;
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        if (!watch.signal.aborted) ports.logger.log("warn", "Failed to wake a run; will retry", { runId, code });
      }
      await sleep(ports.timers, retryMs, watch.signal).catch(() => undefined);
    }
    if (this.#watches.get(runId) === watch) this.#watches.delete(runId);
  }

  close(): void {
    this.#closed = true;
    for (const watch of this.#watches.values()) watch.abort();
  }

  /** Resolves with false if it must be called again. */
  async #wakeWhenDue(runId: string, signal: AbortSignal): Promise<boolean> {
    const { saver, ports, id } = this.#coordinator;
    const paused = await saver.getRun(runId, { omitInput: true });
    if (!paused?.state.pause) return true;
    const run = await awaitWakeUp(saver, paused, ports, { signal, keepAlive: false, untilDue: true });
    if (!run?.state.pause) return true;
    if (signal.aborted || !isDue(run, ports)) return false;
    const woken = await wakeRun(saver, run, { coordinator: id, atMs: ports.clock.wallMs() });
    if (woken?.state.status !== "queued") return false;
    await this.#coordinator.begin(woken);
    return true;
  }
}
