/**
 * Finds the paused work that nothing will wake (docs/internals/protocol.md, P33). A failover can lose a write and keep a later one
 * that relies on it, such as a wake run and the deletion of its timer. The process that saw the later write looks again a moment
 * afterwards, unless the store shows that it has had no failover. In case that process dies, a slow scan also visits every paused run
 * and every child log.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { storeOf, zoneStores } from "../../run/store/document-index.ts";
import { FailoverDetector } from "../../storage/checkpoint/read/failover-detector.ts";
import { mayRollBack } from "../../storage/checkpoint/read/may-roll-back.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { setSignalTimer } from "../../storage/waits/send-signal.ts";
import { Poller } from "../../util/poller.ts";
import type { TimerSchedulerOptions } from "../timers/timer-scheduler.ts";
import { readScanPage, type ScanPosition, type Subject } from "./read-scan-page.ts";
import { restoreChildTimer, restoreWakeUp } from "./restore-wake-up.ts";

export interface WaitRepairOptions extends Pick<TimerSchedulerOptions, "saver" | "ports" | "isInRegion" | "fire"> {
  /** Called after a timer was stored. */
  readonly onTimerSet: () => void;
}

/** Most short waits are over after this delay, and the check then needs to read only their run records. */
const recheckDelayMs = 1_000;
const concurrentRechecks = 16;
/** Further ones are left to the scan. */
const maxPendingRechecks = 100_000;
/** The pause after a scan grows with its length, so that a large store is read no faster than a small one. */
const minScanPauseMs = 60_000;
const scanPausePerItemMs = 2_000;
const maxScanPauseMs = 86_400_000;

export class WaitRepair implements BackgroundJob {
  readonly #options: WaitRepairOptions;
  readonly #ports: Ports;
  readonly #pending: Map<string, Subject> = new Map();
  readonly #scanners: Poller[] = [];
  readonly #detectors: Map<Saver, FailoverDetector> = new Map();
  #cancelRecheck: (() => void) | undefined;
  #closed = false;

  constructor(options: WaitRepairOptions) {
    const { ports } = options;
    this.#options = options;
    this.#ports = {
      ...ports,
      timers: { after: (delayMs, run) => ports.timers.after(delayMs, run, { keepAlive: false }) },
    };
  }

  /** Starts the scan. Each zone has its own, so that an unreachable one does not delay the others. */
  start(): void {
    if (this.#scanners.length > 0 || this.#closed) return;
    for (const store of zoneStores<Saver>(this.#options.saver).filter(mayRollBack)) {
      this.#detectors.set(store, new FailoverDetector(store, this.#ports.clock));
      this.#scanners.push(this.#startScanner(store));
    }
  }

  /** Call this once a run has paused, a child log has changed, or a timer has been deleted. */
  recheck(subject: Subject): void {
    const { threadId, runId } = subject;
    // A timer with a task only repeats work in case of a crash, so it needs no further check.
    const isNeeded =
      mayRollBack(storeOf<Saver>(this.#options.saver, threadId)) && !(runId !== undefined && subject.task);
    if (!isNeeded || this.#closed || this.#pending.size >= maxPendingRechecks) return;
    const detail = runId === undefined ? subject.childrenOf : [runId, subject.cancel === true];
    this.#pending.set(JSON.stringify([threadId, detail]), subject);
    this.#scheduleRecheck();
  }

  /** Like `recheck`, without the delay. Never rejects. */
  async recheckNow(subject: Subject): Promise<void> {
    if (this.#closed || !mayRollBack(storeOf<Saver>(this.#options.saver, subject.threadId))) return;
    await this.#repair(subject).catch(() => this.recheck(subject));
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelRecheck?.();
    await Promise.all(this.#scanners.map((scanner) => scanner.close()));
  }

  #scheduleRecheck(): void {
    if (this.#cancelRecheck || this.#closed || this.#pending.size === 0) return;
    this.#cancelRecheck = this.#ports.timers.after(recheckDelayMs, () => void this.#recheckPending());
  }

  /** Stops at an outage, and keeps the rest for the next round. */
  async #recheckPending(): Promise<void> {
    const due = await this.#dropSafeSubjects();
    let isReachable = true;
    for (let start = 0; start < due.length && isReachable && !this.#closed; start += concurrentRechecks) {
      const batch = due.slice(start, start + concurrentRechecks).map(async ([key, subject]) => {
        this.#pending.delete(key);
        await this.#repair(subject).catch(() => {
          isReachable = false;
          this.#pending.set(key, subject);
        });
      });
      await Promise.all(batch);
    }
    this.#cancelRecheck = undefined;
    this.#scheduleRecheck();
  }

  /** Returns the others. A subject that is noted again meanwhile stays for the next round. */
  async #dropSafeSubjects(): Promise<[string, Subject][]> {
    const byStore = Map.groupBy(this.#pending, ([, { threadId }]) => storeOf<Saver>(this.#options.saver, threadId));
    const doubtful = [...byStore].map(async ([store, subjects]) => {
      if ((await this.#detectors.get(store)?.mayHaveLostWrites()) !== false) return subjects;
      for (const [key, subject] of subjects) if (this.#pending.get(key) === subject) this.#pending.delete(key);
      return [];
    });
    return (await Promise.all(doubtful)).flat();
  }

  #startScanner(store: Saver): Poller {
    const ports = this.#ports;
    let [position, visited]: [ScanPosition, number] = [{}, 0];
    const poll = async () => {
      try {
        const { subjects, count, next } = await readScanPage(store, position);
        for (const subject of subjects) if (!this.#closed) await this.#repair(subject);
        const pauseMs = minScanPauseMs + (visited + count) * scanPausePerItemMs;
        [position, visited] = next ? [next, visited + count] : [{}, 0];
        if (!next) return this.#options.ports.timers.virtual ? virtualPollIntervalMs : pauseMs;
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        if (!this.#closed) ports.logger.log("warn", "Failed to scan for stranded waits; will retry", { code });
      }
      return jobIntervalsMs.waitRepair;
    };
    const scanner = new Poller({ ports, intervalMs: maxScanPauseMs, subject: "stranded waits", poll });
    scanner.start(jobIntervalsMs.waitRepair);
    return scanner;
  }

  /** Throws only if the store is unreachable. Work that this process cannot read is left to others. */
  async #repair(subject: Subject): Promise<void> {
    const { isInRegion, onTimerSet } = this.#options;
    try {
      if ((await isInRegion(subject.threadId)) && (await this.#restore(subject))) onTimerSet();
    } catch (thrown) {
      if (isInfrastructureError(thrown)) throw thrown;
      if (AgentmaticError.is(thrown, "ThreadBusy")) this.recheck(subject);
    }
  }

  async #restore(subject: Subject): Promise<boolean> {
    const { saver, ports, fire } = this.#options;
    const { threadId } = subject;
    if (subject.runId === undefined) {
      if (subject.childrenOf === undefined) return (await setSignalTimer(saver, threadId, ports)) !== undefined;
      return await restoreChildTimer(saver, { threadId, runId: subject.childrenOf }, ports);
    }
    if (subject.cancel) await fire(subject);
    return await restoreWakeUp(saver, subject.runId, ports);
  }
}
