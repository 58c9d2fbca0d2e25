/**
 * The schedules that this process's workflows declare. Every running process sees to the ticks of its own declarations, because none
 * can know which version will survive a deploy.
 *
 * A workflow has one stored schedule, which holds one declaration at a time, and only a process with that declaration fires it. A
 * process stores its own when it starts, when the stored one is no longer renewed, and when one of its own ticks has passed without a
 * run. A tick that two declarations share has one run ID, and so one run.
 */
import type { Ports } from "../../ports.ts";
import { scheduledRunId, timeOfScheduledRun } from "../../run/api/normalize-scheduled-run.ts";
import type { ScheduleRequest, ScheduleView } from "../../run/api/runs-api.ts";
import { standaloneJobIntervalsMs } from "../../run/background-job.ts";
import type { Json } from "../../run/request/json-types.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { neverMs } from "../../run/store/schedule-documents.ts";
import { Poller } from "../../util/concurrency/poller.ts";
import type { DocumentCollection, DocumentEntry } from "../documents/document-collection.ts";
import { hasSameTimes, nextTickMs } from "./next-tick.ts";

/** Completes a schedule that is about to replace `stored`. */
export type DeclareSchedule = (schedule: ScheduleView, stored: ScheduleView | undefined) => Promise<ScheduleView>;

export interface DeclaredSchedulesOptions {
  readonly collection: DocumentCollection<ScheduleView>;
  readonly ports: Ports;
  /** Validates and stores a schedule, keeping its pause and a missed tick. */
  readonly put: (request: ScheduleRequest, declare: DeclareSchedule) => Promise<ScheduleView>;
  readonly hasRun: (runId: string) => Promise<boolean>;
  readonly onWritten: (nextMs: number) => void;
}

interface Declaration {
  readonly request: ScheduleRequest;
  readonly hash: string;
  /** The earliest tick that this process has not seen handled. Undefined until the declaration has been stored. */
  dueMs?: number;
  checkedAtMs: number;
}

const renewMs = standaloneJobIntervalsMs.declaredSchedules;
/** Another declaration takes over after this long without a renewal. */
const leaseMs = 3 * renewMs;
/** The stored declaration has this long to start a tick that another one shares. It is shorter than any cron interval. */
const headStartMs = 500;
/** An app that was down for less than this still gets its missed tick. */
const keepMs = 7 * 86_400_000;
const maxReplacedTimes = 8;

export class DeclaredSchedules {
  readonly #options: DeclaredSchedulesOptions;
  readonly #poller: Poller;
  #own: ReadonlyMap<string, Declaration> = new Map();

  constructor(options: DeclaredSchedulesOptions) {
    this.#options = options;
    const poll = () => this.#poll();
    this.#poller = new Poller({ ports: options.ports, intervalMs: renewMs, subject: "declared schedules", poll });
  }

  /** Replaces this process's declarations, and stores them. */
  async declare(requests: readonly ScheduleRequest[]): Promise<void> {
    const own = requests.map((request) => ({ request, hash: hashJson(request as object as Json, 24), checkedAtMs: 0 }));
    this.#own = new Map(own.map((declaration) => [declaration.request.scheduleId, declaration]));
    if (own.length === 0) return;
    for (const declaration of own) await this.#check(declaration);
    this.#poller.pollNow();
  }

  close(): Promise<void> {
    return this.#poller.close();
  }

  /** Whether the due schedule is another process's to fire. Deletes it if none has declared it for a week. */
  async leavesTick(entry: DocumentEntry<ScheduleView>): Promise<boolean> {
    if (!this.#isForeign(entry.value)) return false;
    if (this.#ageMs(entry.value) > keepMs) await this.#options.collection.remove(entry);
    return true;
  }

  /** Returns the schedule as callers see it. */
  describe(stored: ScheduleView): ScheduleView {
    const { declared, app: _app, ...view } = stored;
    if (!declared) return view;
    if (this.#own.has(stored.scheduleId) || this.#ageMs(stored) <= leaseMs) return { ...view, isDeclared: true };
    return { ...view, problem: "No running process declares this schedule, so it starts no runs." };
  }

  /** Returns the delay until the next tick has to be checked. */
  async #poll(): Promise<number> {
    const { clock } = this.#options.ports;
    const tickCheckMs = ({ dueMs = 0, checkedAtMs }: Declaration) => {
      // A tick that stays due, as in a store outage, is checked less and less often.
      const backoffMs = Math.max(headStartMs, checkedAtMs - dueMs);
      return checkedAtMs < dueMs + headStartMs ? dueMs + headStartMs : checkedAtMs + backoffMs;
    };
    for (const own of this.#own.values())
      if (clock.wallMs() >= Math.min(tickCheckMs(own), own.checkedAtMs + renewMs / 2)) await this.#check(own);
    return Math.min(...[...this.#own.values()].map(tickCheckMs)) - clock.wallMs();
  }

  async #check(own: Declaration): Promise<void> {
    const { collection, ports, put, onWritten } = this.#options;
    const { request, hash } = own;
    const nowMs = ports.clock.wallMs();
    const entry = await collection.getVersion(request.scheduleId);
    let stored = entry?.value;
    if (stored?.declared?.hash === hash) {
      const { isDeleted, ...declared } = stored.declared;
      if (isDeleted || this.#ageMs(stored) >= renewMs / 2) {
        // `put` would erase the schedule's problem. A conflict is harmless, because the lease outlasts the next renewal.
        await collection.put(request.scheduleId, { ...stored, declared: { ...declared, atMs: nowMs } }, entry!);
        onWritten(stored.nextMs);
      }
    } else if (!stored || (await this.#hasMissedTick(own, stored, nowMs)) || this.#ageMs(stored) > leaseMs) {
      stored = await put(request, (schedule, previous) => this.#takeOver(own, schedule, previous));
    } else stored = undefined;
    if (stored) own.dueMs = stored.isPaused ? await tickAfter(request, nowMs) : stored.nextMs;
    own.checkedAtMs = nowMs;
  }

  /** Advances `own.dueMs` past the ticks that another declaration has handled. A process that starts always takes over. */
  async #hasMissedTick(own: Declaration, stored: ScheduleView, nowMs: number): Promise<boolean> {
    if (own.dueMs === undefined) return true;
    while (own.dueMs + headStartMs <= nowMs) {
      const isSkipped = stored.isPaused || stored.skippedMs === own.dueMs;
      if (!isSkipped && !(await this.#options.hasRun(scheduledRunId(stored.scheduleId, own.dueMs)))) return true;
      own.dueMs = await tickAfter(own.request, own.dueMs);
    }
    return false;
  }

  /** Keeps the next tick of the times that it replaces, so that a rollback to them can make up for it. */
  async #takeOver(own: Declaration, schedule: ScheduleView, stored: ScheduleView | undefined): Promise<ScheduleView> {
    const atMs = this.#options.ports.clock.wallMs();
    const known = [...(stored?.declared?.replaced ?? []), ...(stored?.declared && !stored.isPaused ? [stored] : [])]
      .filter(({ nextMs }) => nextMs > atMs - keepMs)
      .map(({ cron, timeZone, nextMs }) => ({ cron, timeZone, nextMs }));
    const replaced = known.filter((times) => !hasSameTimes(times, schedule)).slice(-maxReplacedTimes);
    const earlier = known.find((times) => hasSameTimes(times, schedule));
    // One run makes up for all the ticks before it.
    const handledMs = Math.max(stored?.skippedMs ?? 0, stored?.lastRunId ? timeOfScheduledRun(stored.lastRunId) : 0);
    const missedMs = earlier ? await tickAfter(schedule, Math.max(earlier.nextMs - 1, handledMs)) : neverMs;
    return {
      ...schedule,
      ...(stored?.lastRunId !== undefined && { lastRunId: stored.lastRunId }),
      ...(!schedule.isPaused && { nextMs: own.dueMs ?? Math.min(schedule.nextMs, missedMs) }),
      declared: { hash: own.hash, atMs, ...(replaced.length > 0 && { replaced }) },
    };
  }

  #isForeign({ scheduleId, declared }: ScheduleView): boolean {
    return declared !== undefined && declared.hash !== this.#own.get(scheduleId)?.hash;
  }

  #ageMs({ declared }: ScheduleView): number {
    return this.#options.ports.clock.wallMs() - (declared?.atMs ?? 0);
  }
}

function tickAfter({ cron, timeZone }: ScheduleRequest, afterMs: number): Promise<number> {
  return nextTickMs({ cron: cron!, timeZone }, afterMs);
}
