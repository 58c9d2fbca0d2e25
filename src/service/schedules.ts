/**
 * Starts runs on a cron pattern or at a fixed time. Every coordinator polls all schedules. The run ID is derived from
 * the schedule ID and the due time, so each tick creates exactly one run.
 */

import { Cron } from "croner";
import { AgentmaticError, invalid } from "../errors.ts";
import type { Ports } from "../ports.ts";
import type { RunsApi, ScheduleRequest, ScheduleView } from "../run/api/runs-api.ts";
import { isInfrastructureError } from "../run/errors/transient-store-errors.ts";
import { checkId, zoneOf } from "../run/ids.ts";
import { checkRunOptions } from "../run/request/build-run-spec.ts";
import { checkContext, checkCount, checkOneOf } from "../run/request/field-validators.ts";
import { isResidencyShorthand } from "../run/request/normalize-run-context.ts";
import { normalizeScheduledRun, scheduledRunId } from "../run/request/normalize-scheduled-run.ts";
import { checkSettings } from "../run/request/run-settings.ts";
import { whenBusyNames } from "../run/runner-interface.ts";
import type { DocumentStore } from "../run/store/document-store-interface.ts";
import { Poller } from "../util/poller.ts";
import { DocumentCollection, type DocumentEntry } from "./document-collection.ts";

export interface SchedulesOptions {
  readonly documents: DocumentStore;
  readonly runs: Pick<RunsApi, "submit">;
  readonly ports: Ports;
  /** May throw to reject a valid schedule before it is stored. */
  readonly beforePut?: (schedule: ScheduleView) => Promise<void>;
}

/** Changes made by other coordinators are noticed within this interval. */
const pollIntervalMs = 10_000;
const neverMs = Number.MAX_SAFE_INTEGER;
/** The largest timestamp that a `Date` can hold. */
const maxDateMs = 8_640_000_000_000_000;

export class Schedules {
  readonly #options: SchedulesOptions;
  readonly #collection: DocumentCollection<ScheduleView>;
  readonly #poller: Poller;

  constructor(options: SchedulesOptions) {
    const { documents, ports } = options;
    this.#options = options;
    this.#collection = new DocumentCollection<ScheduleView>(documents, ports.ids, "schedule", {
      isValid: ({ scheduleId, nextMs, run }) =>
        typeof scheduleId === "string" && typeof nextMs === "number" && typeof run?.graph === "string",
      logger: ports.logger,
    });
    this.#poller = new Poller({ ports, intervalMs: pollIntervalMs, subject: "schedules", poll: () => this.#poll() });
  }

  /** Polls schedules until `close` is called. */
  start(): void {
    this.#poller.start();
  }

  close(): Promise<void> {
    return this.#poller.close();
  }

  /** Creates or replaces a schedule. Throws `InvalidArgument` for an invalid field. */
  async put(request: ScheduleRequest): Promise<ScheduleView> {
    const { scheduleId, cron, timeZone, atMs, run } = request;
    checkId("scheduleId", scheduleId);
    if ((cron === undefined) === (atMs === undefined)) throw invalid("cron", "set exactly one of cron and atMs");
    // Croner treats a number as a UTC offset, and a huge offset makes it loop forever.
    if (timeZone !== undefined && typeof timeZone !== "string")
      throw invalid("timeZone", 'must be an IANA time zone name, such as "Europe/Berlin"');
    if (atMs !== undefined) checkCount("atMs", atMs, 0, maxDateMs);
    checkScheduledRun(run);
    const nextMs = atMs ?? nextTickMs({ cron: cron!, timeZone }, this.#options.ports.clock.wallMs());
    if (nextMs === neverMs) throw invalid("cron", `"${cron}" matches no future time`);
    // Invalid IDs are rejected now, so that they do not fail every tick.
    checkId("scheduleId", scheduledRunId(scheduleId, nextMs));
    if (run.threadId !== undefined) checkId("run.threadId", run.threadId);
    if (run.threadId !== undefined && zoneOf(run.threadId) !== zoneOf(scheduleId)) {
      throw invalid("scheduleId", "must have the same zone prefix as run.threadId");
    }
    const view: ScheduleView = { ...request, run: normalizeScheduledRun(run), nextMs };
    checkContext(view.run.context ?? {});
    await this.#options.beforePut?.(view);
    for (;;) {
      if (await this.#collection.put(scheduleId, view, (await this.#collection.getVersion(scheduleId)) ?? null)) break;
    }
    this.#poller.pollNow();
    return view;
  }

  /** Deletes a schedule without affecting the runs it has started. Throws `NotFound`. */
  async remove(scheduleId: string): Promise<void> {
    for (;;) {
      const entry = await this.#collection.getVersion(scheduleId);
      if (!entry) throw new AgentmaticError("NotFound", `Schedule ${scheduleId} was not found.`);
      if (await this.#collection.remove(entry)) return;
    }
  }

  async list(): Promise<readonly ScheduleView[]> {
    return (await this.#collection.values()).map(upgradeSchedule);
  }

  async #poll(): Promise<number | undefined> {
    const { clock, logger } = this.#options.ports;
    let soonestMs = neverMs;
    for await (const stored of this.#collection.all()) {
      const entry = { ...stored, value: upgradeSchedule(stored.value) };
      const { nextMs, scheduleId } = entry.value;
      try {
        soonestMs = Math.min(soonestMs, nextMs <= clock.wallMs() ? await this.#tick(entry) : nextMs);
      } catch (thrown) {
        // One failing schedule must not block the others.
        logger.log("warn", "Failed to process a schedule; retrying at the next poll", {
          scheduleId,
          code: AgentmaticError.from(thrown).code,
        });
      }
    }
    return soonestMs - clock.wallMs();
  }

  /** Submits the due run, then advances the schedule. After a crash in between, the same run ID is submitted again. */
  async #tick(entry: DocumentEntry<ScheduleView>): Promise<number> {
    const { runs, ports } = this.#options;
    const { scheduleId, nextMs: dueMs, cron, timeZone, run } = entry.value;
    const { problem: before, ...view } = entry.value;
    const runId = scheduledRunId(scheduleId, dueMs);
    let problem: string | undefined;
    try {
      await runs.submit({ ...run, runId, threadId: run.threadId ?? runId });
    } catch (thrown) {
      // The next poll retries the submission.
      if (isInfrastructureError(thrown)) return ports.clock.wallMs() + pollIntervalMs;
      problem = AgentmaticError.from(thrown).message;
      // The schedule stays due, because another coordinator may be in an allowed region.
      const staysDue = AgentmaticError.is(thrown, "ResidencyViolation");
      if (!staysDue || problem !== before) {
        const { code } = AgentmaticError.from(thrown);
        ports.logger.log("error", "A scheduled run was rejected; see the schedule's problem field", {
          scheduleId,
          code,
        });
        if (staysDue) await this.#collection.put(scheduleId, { ...view, problem, nextMs: dueMs }, entry);
      }
      if (staysDue) return ports.clock.wallMs() + pollIntervalMs;
    }
    if (cron === undefined && problem === undefined) {
      await this.#collection.remove(entry);
      return neverMs;
    }
    // Ticks that were missed while no coordinator was running result in a single run.
    const nextMs = cron === undefined ? neverMs : nextTickMs({ cron, timeZone }, ports.clock.wallMs());
    const outcome = problem === undefined ? { lastRunId: runId } : { problem };
    await this.#collection.put(scheduleId, { ...view, ...outcome, nextMs }, entry);
    return nextMs;
  }
}

/** An invalid option would fail every tick, and break the listing of all schedules over RPC. */
function checkScheduledRun(run: ScheduleRequest["run"]): void {
  if (typeof run?.graph !== "string" || run.graph === "") throw invalid("run.graph", "must be the name of a graph");
  if (run.encoded) throw invalid("run.encoded", "cannot be scheduled; pass `input` and `settings` as JSON");
  checkRunOptions(run);
  checkOneOf("whenBusy", run.whenBusy, whenBusyNames);
  if (run.version !== undefined) checkId("version", run.version);
  if (run.checkpointId !== undefined) checkId("checkpointId", run.checkpointId);
  if (run.settings !== undefined) checkSettings(run.settings);
  if (run.webhook !== undefined && typeof run.webhook !== "string") throw invalid("webhook", "must be a string");
}

/** Earlier releases stored `residency: "eu"` as written and rejected its runs. A one-off that they gave up is due again. */
function upgradeSchedule(stored: ScheduleView): ScheduleView {
  if (!isResidencyShorthand(stored.run?.context?.residency)) return stored;
  const { problem: _outdated, ...schedule } = stored;
  try {
    return { ...schedule, run: normalizeScheduledRun(stored.run), nextMs: stored.atMs ?? stored.nextMs };
  } catch {
    // The rule is invalid in any form. Each tick reports that in `problem`.
    return stored;
  }
}

function nextTickMs(
  { cron, timeZone = "UTC" }: { cron: string; timeZone: string | undefined },
  afterMs: number,
): number {
  try {
    const next = new Cron(cron, { timezone: timeZone, paused: true }).nextRun(new Date(afterMs));
    return next?.getTime() ?? neverMs;
  } catch (thrown) {
    throw invalid("cron", `"${cron}" in ${timeZone}: ${AgentmaticError.from(thrown).message}`);
  }
}
