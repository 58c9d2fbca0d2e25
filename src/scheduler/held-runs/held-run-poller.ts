/** Lets the held runs that one graph object follows share one poll per thread, where no coordinator gives them their turn. */

import { type Ports, sleep } from "../../ports.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { followDelayMs } from "../../storage/waits/chain/run-chain.ts";
import { type HeldRun, HeldRunQueue, isAbandoned } from "../../storage/waits/held/held-run-queue.ts";
import { readWaitStatus } from "../../storage/waits/read-wait-status.ts";

export interface HeldRunPollerOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Throws `ResidencyViolation` if this process may not handle the thread. */
  readonly checkThread: (threadId: string) => Promise<unknown>;
  /** Called at each poll that finds the runs still in line. `first` is the run at its front. */
  readonly onBlocked: (threadId: string, first: HeldRun) => Promise<void>;
  /** Called once the thread has none of this object's runs in line. */
  readonly onCleared: (threadId: string) => void;
}

interface Line {
  /** The turn of each run. A run stays until the queue no longer lists it, so that the last poll deletes the queue. */
  readonly turns: Map<string, PromiseWithResolvers<void>>;
  /** The callers who await a turn. They keep the process alive. */
  callers: number;
  /** Aborting it causes an immediate poll. */
  pause: AbortController;
}

export class HeldRunPoller {
  readonly #options: HeldRunPollerOptions;
  readonly #lines: Map<string, Line> = new Map();

  constructor(options: HeldRunPollerOptions) {
    this.#options = options;
  }

  /**
   * Resolves once the run is no longer blocked, or if the store refuses the poll. The follower must then read the run's status.
   *
   * @param callerSignal Given by a caller who awaits the run. Aborting it ends the wait.
   */
  async waitForTurn(threadId: string, runId: string, callerSignal?: AbortSignal): Promise<void> {
    const known = this.#lines.get(threadId);
    const line: Line = known ?? { turns: new Map(), callers: 0, pause: new AbortController() };
    const turn = line.turns.get(runId) ?? Promise.withResolvers<void>();
    line.turns.set(runId, turn);
    this.#lines.set(threadId, line);
    if (known) line.pause.abort();
    else void this.#poll(threadId, line);
    if (!callerSignal) return await turn.promise;
    if (callerSignal.aborted) return;
    const onAbort = () => turn.resolve();
    callerSignal.addEventListener("abort", onAbort);
    line.callers++;
    await turn.promise;
    line.callers--;
    callerSignal.removeEventListener("abort", onAbort);
  }

  pollNow(threadId: string): void {
    this.#lines.get(threadId)?.pause.abort();
  }

  async #poll(threadId: string, line: Line): Promise<void> {
    const { ports, onCleared } = this.#options;
    const startedMs = ports.clock.monotonicMs();
    const after = (ms: number, run: () => void) => ports.timers.after(ms, run, { keepAlive: line.callers > 0 });
    for (let round = 0; ; round++) {
      line.pause = new AbortController();
      const expiresAtMs = await this.#check(threadId, line, round).catch((thrown: unknown) => {
        if (!isInfrastructureError(thrown)) {
          for (const turn of line.turns.values()) turn.resolve();
          line.turns.clear();
        }
        return Number.POSITIVE_INFINITY;
      });
      if (line.turns.size === 0) break;
      await sleep({ after }, followDelayMs(ports, startedMs, expiresAtMs), line.pause.signal).catch(() => undefined);
    }
    this.#lines.delete(threadId);
    onCleared(threadId);
  }

  /** Returns when the next run in line times out. */
  async #check(threadId: string, line: Line, round: number): Promise<number> {
    const { saver, ports, checkThread, onBlocked } = this.#options;
    const turns = [...line.turns];
    await checkThread(threadId);
    const held = await new HeldRunQueue(saver, threadId, ports.ids).prune();
    const nowMs = ports.clock.wallMs();
    for (const [index, [runId, turn]] of turns.entries()) {
      const entry = held.find((run) => run.runId === runId);
      // The queue still lists a run that was cancelled further back, so each poll also reads one of those.
      const isRead = entry && (entry === held[0] || isAbandoned(entry, nowMs) || index === round % turns.length);
      if (!entry) line.turns.delete(runId);
      if (!entry || (isRead && !(await this.#isBlocked(runId)))) turn.resolve();
    }
    if (held[0] && line.turns.size > 0) await onBlocked(threadId, held[0]);
    return Math.min(...held.map(({ expiresAtMs = 0 }) => expiresAtMs).filter((expiresAtMs) => expiresAtMs > nowMs));
  }

  async #isBlocked(runId: string): Promise<boolean> {
    const { saver, ports } = this.#options;
    const run = await saver.getRun(runId);
    return run !== undefined && (await readWaitStatus(saver, run, ports)).kind === "waiting";
  }
}
