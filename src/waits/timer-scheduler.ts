/**
 * Fires stored timers. It reads only the due timers and the next one, and keeps none of the later ones in memory. Any
 * number of processes may run it, because firing a timer twice starts the same wake run.
 */
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports, Timers } from "../ports.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { decodeTimer, dueTimeOf, type Timer, timerPrefix } from "../run/store/timer-documents.ts";
import { Poller } from "../util/poller.ts";
import { setSignalTimer } from "./send-signal.ts";

export interface TimerSchedulerOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Resolves with false, or throws `ResidencyViolation`, if this process is outside the thread's regions. */
  readonly isInRegion: (threadId: string) => Promise<boolean>;
  /** Wakes the run if it is due. Resolves with false to keep the timer and be called again later. */
  readonly fire: (timer: Timer) => Promise<boolean>;
  /** Whether the scheduler keeps the process alive. */
  readonly keepAlive: boolean;
  /** Called when there is nothing to do before `untilMs`, which is infinity if no timer is stored. */
  readonly onIdle?: (untilMs: number) => void;
}

/** Timers that other processes set are noticed within this interval. Those processes normally fire them. */
const pollIntervalMs = 15_000;
/** A virtual clock would take minutes of real time to step through days of polls. */
export const virtualPollIntervalMs = 86_400_000;
/** Timers that are due within this time of each other share a poll. */
const minPollDelayMs = 25;
const minRetryMs = 200;
/** Also the number of timers that are fired concurrently. */
const pageSize = 32;
const maxTrackedRetries = 10_000;

export class TimerScheduler {
  readonly #options: TimerSchedulerOptions;
  readonly #poller: Poller;
  readonly #intervalMs: number;
  /** When each timer that was kept in the last poll may fire again, by key. */
  #retryAtMs: ReadonlyMap<string, number> = new Map();
  #hasNewTimers = false;
  #closed = false;

  constructor(options: TimerSchedulerOptions) {
    const { ports, keepAlive } = options;
    const timers: Timers = { after: (delayMs, run) => ports.timers.after(delayMs, run, { keepAlive }) };
    this.#options = options;
    this.#intervalMs = ports.timers.virtual ? virtualPollIntervalMs : pollIntervalMs;
    this.#poller = new Poller({
      ports: { ...ports, timers },
      intervalMs: this.#intervalMs,
      subject: "timers",
      poll: () => this.#poll(),
    });
  }

  start(): void {
    this.#poller.start();
  }

  /** Call this after a timer was stored. */
  pollNow(): void {
    this.#hasNewTimers = true;
    this.#poller.pollNow();
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.#poller.close();
  }

  async #poll(): Promise<number> {
    const { saver, ports } = this.#options;
    this.#hasNewTimers = false;
    const retries = new Map<string, number>();
    // Keys sort by time only within a zone, and an unreachable zone must not delay the others.
    const stores = saver.zones ? [...saver.zones.values()] : [saver];
    const nextMs = await Promise.all(stores.map((store) => this.#pollStore(store, retries)));
    this.#retryAtMs = retries;
    if (retries.size === 0 && !this.#hasNewTimers) this.#options.onIdle?.(Math.min(...nextMs));
    return Math.max(minPollDelayMs, Math.min(...nextMs, ...retries.values()) - ports.clock.wallMs());
  }

  /** Fires the store's due timers, and returns when the next one is due. */
  async #pollStore(store: Saver, retries: Map<string, number>): Promise<number> {
    // A fixed cutoff ends the poll even if timers keep becoming due, so that kept timers get their retry.
    const cutoffMs = this.#options.ports.clock.wallMs();
    try {
      for (let cursor = {}; !this.#closed; ) {
        const page = await store.listDocuments({ prefix: timerPrefix, limit: pageSize, strict: false, ...cursor });
        const due = page.filter(({ key }) => dueTimeOf(key) <= cutoffMs);
        await Promise.all(due.map((timer) => this.#fireOrPostpone(store, timer, retries)));
        const next = page.find(({ key }) => dueTimeOf(key) > cutoffMs);
        if (next) return dueTimeOf(next.key);
        if (page.length < pageSize) break;
        cursor = { after: page.at(-1)!.key };
      }
    } catch (thrown) {
      this.#warn("Failed to poll for timers; will retry", thrown);
      retries.set(timerPrefix, cutoffMs + this.#intervalMs);
    }
    return Number.POSITIVE_INFINITY;
  }

  async #fireOrPostpone(store: Saver, timer: StoredDocument, retries: Map<string, number>): Promise<void> {
    const nowMs = this.#options.ports.clock.wallMs();
    let retryAtMs = this.#retryAtMs.get(timer.key) ?? nowMs;
    if (retryAtMs <= nowMs) {
      if (await this.#fire(store, timer)) return;
      // Waiting as long as the timer is overdue backs off exponentially.
      retryAtMs = nowMs + Math.min(this.#intervalMs, Math.max(minRetryMs, nowMs - dueTimeOf(timer.key)));
    }
    if (retries.size < maxTrackedRetries) retries.set(timer.key, retryAtMs);
  }

  /** Deletes the timer only after firing it, so that it fires again after a crash. Returns whether it was deleted. */
  async #fire(store: Saver, document: StoredDocument): Promise<boolean> {
    const { saver, ports, isInRegion, fire } = this.#options;
    try {
      const timer = decodeTimer(document);
      if (!(await isInRegion(timer.threadId))) return false;
      if (timer.runId === undefined) {
        if (await setSignalTimer(saver, timer.threadId, ports)) this.pollNow();
      } else if (!(await fire(timer))) return false;
      await store.deleteDocument(document.key, document.version);
      return true;
    } catch (thrown) {
      this.#warn("Failed to wake a waiting run; will retry", thrown);
      return false;
    }
  }

  #warn(message: string, thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    // A run outside this process's region is left to a process inside it.
    if (!this.#closed && code !== "ResidencyViolation") this.#options.ports.logger.log("warn", message, { code });
  }
}
