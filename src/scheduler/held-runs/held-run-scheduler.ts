/**
 * Gives held runs their turn. A thread is checked as soon as one of its runs ends here, and a slow scan covers crashes and
 * other processes.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Timers } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import { documentName } from "../../run/store/collections.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, heldPrefix } from "../../run/store/document-store-interface.ts";
import { HeldRunQueue, isAbandoned } from "../../storage/waits/held/held-run-queue.ts";
import { Poller } from "../../util/poller.ts";
import type { TimerSchedulerOptions } from "../timers/timer-scheduler.ts";

export type HeldRunSchedulerOptions = Pick<TimerSchedulerOptions, "saver" | "ports" | "isInRegion" | "fire">;

export class HeldRunScheduler implements BackgroundJob {
  readonly #options: HeldRunSchedulerOptions;
  readonly #timers: Timers;
  readonly #poller: Poller;
  /** The threads known to hold runs, each with a function that cancels the check at its next timeout. */
  readonly #threads: Map<string, (() => void) | undefined> = new Map();
  #closed = false;

  constructor(options: HeldRunSchedulerOptions) {
    const { ports } = options;
    this.#options = options;
    this.#timers = { after: (delayMs, run) => ports.timers.after(delayMs, run, { keepAlive: false }) };
    this.#poller = new Poller({
      ports: { ...ports, timers: this.#timers },
      intervalMs: ports.timers.virtual ? virtualPollIntervalMs : jobIntervalsMs.heldRuns,
      subject: "held runs",
      poll: () => this.#scan(),
    });
  }

  start(): void {
    this.#poller.start();
  }

  close(): Promise<void> {
    this.#closed = true;
    for (const cancel of this.#threads.values()) cancel?.();
    return this.#poller.close();
  }

  holdsRuns(threadId: string): boolean {
    return this.#threads.has(threadId);
  }

  /** Starts the thread's next held run if it is due. Never rejects, because the next scan tries again. */
  async check(threadId: string): Promise<void> {
    try {
      if (!this.#closed) await this.#check(threadId);
    } catch (thrown) {
      this.#warn(thrown);
    }
  }

  async #check(threadId: string): Promise<void> {
    const { saver, ports, isInRegion, fire } = this.#options;
    if (!(await isInRegion(threadId))) return;
    const runs = await new HeldRunQueue(saver, threadId, ports.ids).prune();
    const nowMs = ports.clock.wallMs();
    this.#threads.get(threadId)?.();
    this.#threads.delete(threadId);
    if (runs.length === 0 || this.#closed) return;
    const delaysMs = runs.map(({ expiresAtMs = 0 }) => expiresAtMs - nowMs).filter((delayMs) => delayMs > 0);
    const recheck = () => void this.check(threadId);
    this.#threads.set(threadId, delaysMs.length > 0 ? this.#timers.after(Math.min(...delaysMs), recheck) : undefined);
    for (const [index, run] of runs.entries())
      if (index === 0 || isAbandoned(run, nowMs)) await fire({ runId: run.runId, threadId });
  }

  async #scan(): Promise<undefined> {
    const unseen = new Set(this.#threads.keys());
    const scanStore = async (store: DocumentStore) => {
      for await (const { key } of eachDocument(store, heldPrefix, { strict: false })) {
        unseen.delete(documentName(key));
        await this.check(documentName(key));
      }
    };
    // An unreachable zone must not delay the others.
    await Promise.all(zoneStores<DocumentStore>(this.#options.saver).map(scanStore));
    for (const threadId of unseen) await this.check(threadId);
  }

  #warn(thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    if (!this.#closed && code !== "ResidencyViolation")
      this.#options.ports.logger.log("warn", "Failed to start a held run; will retry", { code });
  }
}
