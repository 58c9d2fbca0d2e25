/**
 * Starts runs on a cron pattern or at a fixed time. Every coordinator polls the due ones. The run ID is derived from
 * the schedule ID and the due time, so each tick creates exactly one run.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { RunScope } from "../../cluster/coordinator/recovery/run-scope.ts";
import { servedVersions } from "../../cluster/placement/served-versions.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { placeOfScheduleOption } from "../../run/api/check-option-names.ts";
import { normalizeScheduledRun, scheduledRunId } from "../../run/api/normalize-scheduled-run.ts";
import type {
  RunsApi,
  RunView,
  ScheduleHints,
  ScheduleRequest,
  ScheduleView,
  SubmitRequest,
} from "../../run/api/runs-api.ts";
import { type BackgroundJob, jobIntervalsMs, type ProcessRole } from "../../run/background-job.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { checkId, zoned, zoneOf } from "../../run/ids.ts";
import { isOtherTenant } from "../../run/owner.ts";
import { checkRunOptions } from "../../run/request/build-run-spec.ts";
import { checkContext, checkCount, checkOneOf } from "../../run/request/field-validators.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { normalizeRunContext } from "../../run/request/normalize-run-context.ts";
import { checkSettings } from "../../run/request/run-settings.ts";
import { parseStartTime } from "../../run/request/start-time.ts";
import type { BackgroundReader } from "../../run/residency/background-reader.ts";
import { type CallerRule, isEnding, type RunRecord } from "../../run/run-record.ts";
import { whenBusyNames } from "../../run/runner-interface.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { eachDocument, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, documentConflict, type StoredDocument } from "../../run/store/document-store-interface.ts";
import type { RunStore } from "../../run/store/run-store-interface.ts";
import {
  neverMs,
  packResume,
  schedulePrefix,
  unpackResume,
  upgradeSchedule,
  withoutResume,
} from "../../run/store/schedule-documents.ts";
import { findDocument, findLinkedDocuments } from "../../storage/retention/collections/declared-documents.ts";
import { oneOffTickId } from "../../storage/retention/schedule-ticks/unscheduled-threads.ts";
import { DocumentCollection, type DocumentEntry } from "../documents/document-collection.ts";
import { DueDocuments } from "../documents/due-documents.ts";
import { IndexRepair } from "../documents/index-repair.ts";
import { validateEncodedRun } from "../validation/validate-encoded-run.ts";
import { DeclaredSchedules, type DeclareSchedule } from "./declared-schedules.ts";
import { checkTimeZone, firstTickMs, hasSameTimes, nextTickMs } from "./next-tick.ts";

/** Resolves to undefined if the tick has had a run already, which has been deleted since. */
type SubmitTick = (request: SubmitRequest, callerRule?: CallerRule) => Promise<RunView | undefined>;

export interface SchedulesOptions {
  readonly documents: DocumentStore & Partial<Pick<RunStore, "getRun">>;
  readonly runs: Pick<RunsApi, "submit"> & Partial<Pick<RunsApi, "cancel" | "get">>;
  readonly ports: Ports;
  /** Keeps this process from loading the schedules whose rules exclude it. */
  readonly reader?: BackgroundReader;
  /** The zones that schedule IDs may have. Without it, a tenant's listing reads all schedules. */
  readonly zones?: () => Promise<readonly string[]>;
  /** Returns the function that submits a due run in place of `runs.submit`, or undefined to skip the tick. */
  readonly prepareTick?: (schedule: StoredDocument, tickId: string) => Promise<SubmitTick | undefined>;
  /** Keeps apps of different names from firing each other's schedules. */
  readonly scope?: RunScope;
  /** Stores schedules, but leaves all their ticks to other processes. */
  readonly onlyStores?: boolean;
  /** May throw to reject a valid schedule before it is stored. */
  readonly beforePut?: (schedule: ScheduleView) => Promise<void>;
}

const maxManualRuns = 20;
/** The largest timestamp that a `Date` can hold. */
const maxDateMs = 8_640_000_000_000_000;
/** Bounds the work at startup for an application with a schedule for each user. */
const maxSchedulesToCompare = 1_000;

export class Schedules implements BackgroundJob {
  readonly #options: SchedulesOptions;
  readonly #collection: DocumentCollection<ScheduleView>;
  readonly #due: DueDocuments;
  readonly #declared: DeclaredSchedules;
  #recordsRejections = false;

  constructor(options: SchedulesOptions) {
    const { documents, ports, reader } = options;
    this.#options = options;
    this.#collection = new DocumentCollection<ScheduleView>(documents, ports, "schedule", {
      isValid: ({ scheduleId, nextMs, run }) =>
        typeof scheduleId === "string" && typeof nextMs === "number" && typeof run?.graph === "string",
      logger: ports.logger,
    });
    this.#declared = new DeclaredSchedules({
      collection: this.#collection,
      ports,
      put: (request, declare) => this.put(request, declare),
      hasRun: async (runId) => (await documents.getRun?.(runId, { omitInput: true })) !== undefined,
      onWritten: (nextMs) => this.#due.onWritten(nextMs),
    });
    this.#due = new DueDocuments({
      documents,
      collection: "schedule",
      ports,
      intervalMs: jobIntervalsMs.schedules,
      subject: "schedules",
      reader,
      repair: new IndexRepair(schedulePrefix, ports, reader),
      handle: (document) => this.#tick({ document, value: upgradeSchedule(this.#collection.decode(document).value) }),
    });
  }

  /** Only a server records a rejected tick. Another process leaves it due, since it may lack the graph or webhook settings. */
  start(role: ProcessRole = "server"): void {
    this.#recordsRejections ||= role === "server";
    this.#due.start();
  }

  async close(): Promise<void> {
    await Promise.all([this.#due.close(), this.#declared.close()]);
  }

  /** Replaces the schedules that this process's workflows declare. */
  async declare(requests: readonly ScheduleRequest[]): Promise<void> {
    const { reader, ports } = this.#options;
    const own: ScheduleRequest[] = [];
    for (const request of requests) {
      const { graph } = request.run;
      const text = "This process is outside a workflow's residency rule, and leaves its schedule to other replicas";
      // Its declaration would displace those of the replicas that can fire the schedule.
      if (reader && !(await reader.mayRead(request.scheduleId, { graph }))) ports.logger.log("warn", text, { graph });
      else own.push(request);
    }
    await this.#declared.declare(own);
    if (own.length > 0) await this.#warnAboutOtherCrons(new Set(own.map(({ run }) => run.graph)));
  }

  /** A job that was scheduled with `putSchedule` before its workflow declared a schedule would now run twice. */
  async #warnAboutOtherCrons(graphs: Set<string>): Promise<void> {
    const { documents, reader, ports } = this.#options;
    for (const store of zoneStores(documents)) {
      if (reader && !(await reader.mayScan(store))) continue;
      let count = 0;
      const stored = eachDocument(store, schedulePrefix, { strict: false });
      for await (const { scheduleId, cron, run, declared } of this.#collection.decodeEach(stored)) {
        if (cron !== undefined && !declared && graphs.delete(run.graph)) {
          const text =
            "A workflow with a schedule option has another cron schedule too; delete that if it is the same job";
          ports.logger.log("warn", text, { graph: run.graph, scheduleId });
        }
        if (++count === maxSchedulesToCompare) break;
      }
    }
  }

  /** Creates or replaces a schedule. Throws `InvalidArgument` for an invalid field. */
  async put(request: ScheduleRequest, declare?: DeclareSchedule): Promise<ScheduleView> {
    const { scheduleId, cron, timeZone, atMs, run } = request;
    checkId("scheduleId", scheduleId);
    if ((cron === undefined) === (atMs === undefined)) throw invalid("cron", "set exactly one of cron and atMs");
    checkTimeZone(timeZone);
    if (atMs !== undefined) checkCount("atMs", atMs, 0, maxDateMs);
    checkOneOf("overlap", request.overlap, ["allow", "skip"]);
    checkScheduledRun(run);
    const nextMs = atMs ?? (await firstTickMs({ cron: cron!, timeZone }, this.#options.ports.clock.wallMs()));
    // Invalid IDs are rejected now, so that they do not fail every tick.
    checkId("scheduleId", scheduledRunId(scheduleId, nextMs));
    if (run.threadId !== undefined) checkId("run.threadId", run.threadId);
    if (run.threadId !== undefined && zoneOf(run.threadId) !== zoneOf(scheduleId)) {
      throw invalid("scheduleId", "must have the same zone prefix as run.threadId");
    }
    // A caller may send back what it has listed.
    const {
      isPaused: _paused,
      isDeclared: _isDeclared,
      skippedMs: _skipped,
      declared: _declared,
      app: _app,
      manualRuns: _manualRuns,
      ...fields
    } = request as ScheduleView;
    // Only a process with the same declaration fires a declared schedule anyway.
    const app = declare ? undefined : this.#options.scope?.appFor(run.graph);
    const view: ScheduleView = {
      ...fields,
      ...(app && { app }),
      run: normalizeScheduledRun(packResume(run)),
      nextMs,
    };
    checkContext(view.run.context ?? {});
    await this.#options.beforePut?.(view);
    const stored = await retryOnConflict(async () => {
      const previous = await this.#collection.getVersion(scheduleId);
      const replaced = declare || !previous?.value?.declared?.isDeleted ? previous?.value : undefined;
      if (isOtherTenant(replaced?.run?.context, view.run.context ?? {})) throw otherTenantsSchedule();
      const next = withEnd(withProgress(view, replaced));
      const entry = await this.#collection.put(scheduleId, (await declare?.(next, replaced)) ?? next, previous ?? null);
      if (!entry) throw documentConflict(schedulePrefix + scheduleId);
      return entry.value;
    });
    // Declaring a schedule must not make a process reject the ticks of graphs that only another one has.
    this.#recordsRejections ||= !declare;
    if (!this.#options.onlyStores) this.#due.onWritten(stored.nextMs);
    const { app: _stored, manualRuns: _reserved, ...visible } = withoutResume(stored);
    return visible;
  }

  /** Deletes a schedule without affecting the runs it has started. Throws `NotFound`. */
  remove(scheduleId: string): Promise<void> {
    return retryOnConflict(async () => {
      const entry = await this.#collection.getVersion(scheduleId);
      const schedule = entry?.value;
      if (!entry || schedule?.declared?.isDeleted) throw scheduleNotFound(scheduleId);
      // A process that declares the schedule would otherwise store it again without its pause.
      const isDone =
        schedule?.declared && schedule.isPaused
          ? await this.#collection.put(
              scheduleId,
              { ...schedule, declared: { ...schedule.declared, isDeleted: true } },
              entry,
            )
          : await this.#collection.remove(entry);
      if (!isDone) throw documentConflict(entry.document.key);
    });
  }

  /** A paused schedule is stored without a next time. Throws `NotFound`. */
  async pause(scheduleId: string): Promise<void> {
    await this.#update(scheduleId, async (schedule) => {
      // A coordinator may be starting the due tick, and will now fail to record that.
      const isDue = schedule.nextMs <= this.#options.ports.clock.wallMs();
      return { ...schedule, ...(isDue && { skippedMs: schedule.nextMs }), isPaused: true, nextMs: neverMs };
    });
  }

  /** Throws `NotFound`. */
  async resume(scheduleId: string): Promise<void> {
    const { nextMs } = await this.#update(scheduleId, async ({ isPaused, ...schedule }) => {
      const { cron, timeZone, atMs, declared } = schedule;
      if (!isPaused) return schedule;
      const nextMs = atMs ?? (await nextTickMs({ cron: cron!, timeZone }, this.#options.ports.clock.wallMs()));
      // A rollback must not make up for a tick that fell into the pause.
      return withEnd({ ...schedule, nextMs, ...(declared && { declared: { ...declared, replaced: [] } }) });
    });
    if (!this.#options.onlyStores) this.#due.onWritten(nextMs);
  }

  /** See `RunsApi.runSchedule`. The run counts as the schedule's last one, so that `overlap` applies to it in both directions. */
  async runNow(scheduleId: string, idempotencyKey: string | undefined, callerRule: CallerRule): Promise<RunView> {
    checkId("scheduleId", scheduleId);
    const { documents, runs, ports } = this.#options;
    const hasKey = idempotencyKey !== undefined;
    const runId = scheduledRunId(
      scheduleId,
      hasKey ? await this.#reserveTime(scheduleId, idempotencyKey) : ports.clock.wallMs(),
    );
    if (hasKey && runs.get && (await documents.getRun?.(runId))) return await runs.get(runId);
    const started = await retryOnConflict(async () => {
      const { document, value } = await this.#get(scheduleId);
      if (value.cron === undefined) {
        const text = `Schedule ${scheduleId} runs only once. To start it earlier, put it again with another time.`;
        throw new AgentmaticError("FailedPrecondition", text);
      }
      const previous = await this.#findOverlappingRun(value);
      if (previous && !(hasKey && previous.spec.runId === runId)) {
        const text = `Schedule ${scheduleId} allows no overlap, and its previous run is unfinished. Wait for that run, or cancel it.`;
        throw new AgentmaticError("FailedPrecondition", text);
      }
      const submit = await this.#prepareTick(document, runId);
      const run = await submit?.(toSubmitRequest(value.run, runId), callerRule);
      if (!run) throw documentConflict(document.key);
      return run;
    });
    await retryOnConflict(async () => {
      const entry = await this.#collection.get(scheduleId);
      if (!entry) return;
      const { skippedMs: _skipped, ...schedule } = entry.value;
      if (!(await this.#collection.put(scheduleId, { ...schedule, lastRunId: runId }, entry)))
        throw documentConflict(entry.document.key);
      if (!this.#options.onlyStores) this.#due.onWritten(schedule.nextMs);
    });
    return started;
  }

  /** A scheduled run's ID is derived from a time, so the schedule remembers the time of each recent key. */
  #reserveTime(scheduleId: string, idempotencyKey: string): Promise<number> {
    checkId("idempotencyKey", idempotencyKey);
    const keyHash = hashJson([idempotencyKey], 16);
    return retryOnConflict(async () => {
      const entry = await this.#get(scheduleId);
      const { manualRuns: earlier = [] } = entry.value;
      const reserved = earlier.find(([hash]) => hash === keyHash);
      if (reserved) return reserved[1];
      const atMs = Math.max(this.#options.ports.clock.wallMs(), (earlier.at(-1)?.[1] ?? 0) + 1);
      const manualRuns = [...earlier, [keyHash, atMs] as const].slice(-maxManualRuns);
      if (await this.#collection.put(scheduleId, { ...entry.value, manualRuns }, entry)) return atMs;
      throw documentConflict(entry.document.key);
    });
  }

  async #get(scheduleId: string): Promise<DocumentEntry<ScheduleView>> {
    const entry = await this.#collection.get(scheduleId);
    if (!entry || entry.value.declared?.isDeleted) throw scheduleNotFound(scheduleId);
    return { ...entry, value: upgradeSchedule(entry.value) };
  }

  #update(scheduleId: string, change: (schedule: ScheduleView) => Promise<ScheduleView>): Promise<ScheduleView> {
    checkId("scheduleId", scheduleId);
    return retryOnConflict(async () => {
      const entry = await this.#get(scheduleId);
      const next = await change(entry.value);
      const isUnchanged = next.isPaused === entry.value.isPaused;
      if (!isUnchanged && !(await this.#collection.put(scheduleId, next, entry)))
        throw documentConflict(entry.document.key);
      return next;
    });
  }

  async list(hints: ScheduleHints = {}): Promise<readonly ScheduleView[]> {
    const views: ScheduleView[] = [];
    for await (const stored of this.#collection.decodeEach(this.#find(hints))) {
      if (stored.declared?.isDeleted) continue;
      const { manualRuns: _reserved, ...view } = this.#declared.describe(
        withoutMisplacedOptions(withoutResume(upgradeSchedule(stored))),
      );
      const { input: _input, settings: _settings, ...run } = view.run;
      views.push(hints.omitInput ? { ...view, run } : view);
    }
    return views;
  }

  async *#find({ scheduleId, threadId, tenant }: ScheduleHints): AsyncGenerator<StoredDocument, void> {
    const { documents, zones } = this.#options;
    if (scheduleId !== undefined) {
      const found = await findDocument(documents, schedulePrefix + scheduleId);
      if (found) yield found;
    } else if (threadId !== undefined) {
      yield* (await findLinkedDocuments(documents, threadId)).filter(({ key }) => key.startsWith(schedulePrefix));
    } else {
      const ranges = tenant === undefined || !zones ? [""] : (await zones()).map((zone) => zoned(zone, `${tenant}/`));
      for (const range of ranges) yield* eachDocument(documents, schedulePrefix + range, { strict: false });
    }
  }

  /** Submits the due run, then advances the schedule. After a crash in between, the same run ID is submitted again. */
  async #tick(entry: DocumentEntry<ScheduleView>): Promise<void> {
    const { runs, ports, documents, reader, scope } = this.#options;
    const { scheduleId, nextMs: dueMs, cron, timeZone, run, app } = entry.value;
    if (app && scope?.app?.isReserved({ app, graph: { name: run.graph } })) return;
    if ((await this.#declared.leavesTick(entry)) || (await this.#skipIfOverlapping(entry))) return;
    const { problem: before, ...view } = entry.value;
    const runId = scheduledRunId(scheduleId, dueMs);
    const tickId = cron === undefined ? oneOffTickId(runId, entry.document) : runId;
    const submit = await this.#prepareTick(entry.document, tickId);
    if (!submit) return;
    const submitTick = () =>
      submit(toSubmitRequest(run, runId)).catch((thrown: unknown) => {
        // A declaration with another input has started this tick.
        if (!view.declared || !AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
      });
    // A failover can lose the run and keep the later change to its schedule (P32).
    const submitIfLost = async () => {
      if (documents.getRun && !(await documents.getRun(runId))) await submitTick();
    };
    let problem: string | undefined;
    try {
      await submitTick();
    } catch (thrown) {
      // The next poll retries the submission.
      if (isInfrastructureError(thrown) || !(this.#recordsRejections || view.declared)) return;
      problem = AgentmaticError.from(thrown).message;
      // The schedule stays due, because another coordinator may be in an allowed region.
      const staysDue = AgentmaticError.is(thrown, "ResidencyViolation");
      // A rule may have been narrowed since the schedule was loaded.
      if (staysDue && (await reader?.mayRead(scheduleId, { ...run, residency: run.context?.residency })) === false)
        return;
      if (!staysDue || problem !== before) {
        const { code } = AgentmaticError.from(thrown);
        ports.logger.log("error", "A scheduled run was rejected; see the schedule's problem field", {
          scheduleId,
          code,
        });
        if (staysDue) await this.#collection.put(scheduleId, { ...view, problem, nextMs: dueMs }, entry);
      }
      if (staysDue) return;
    }
    if (cron === undefined && problem === undefined) {
      if (await this.#collection.remove(entry)) return await submitIfLost();
      // A cancellation that came during the submission found no run to cancel.
      const current = await this.#collection.getVersion(scheduleId);
      if (current?.value?.isCancelled) {
        await runs.cancel?.(runId);
        await this.#collection.remove(current);
      }
      return;
    }
    // Ticks that were missed while no coordinator was running result in a single run.
    const nextMs = cron === undefined ? neverMs : await nextTickMs({ cron, timeZone }, ports.clock.wallMs());
    const { skippedMs: _skipped, ...started } = view;
    const outcome = problem === undefined ? { ...started, lastRunId: runId } : { ...view, problem };
    const advanced = await this.#collection.put(scheduleId, withEnd({ ...outcome, nextMs }), entry);
    this.#due.onWritten(nextMs);
    if (advanced && problem === undefined) await submitIfLost();
  }

  async #prepareTick(schedule: StoredDocument, tickId: string): Promise<SubmitTick | undefined> {
    const { runs, prepareTick } = this.#options;
    return prepareTick ? await prepareTick(schedule, tickId) : (request) => runs.submit(request);
  }

  /**
   * Two coordinators can judge one tick differently, if the previous run ends between their checks. One then starts the run, while
   * the other records a skip. So the next tick also looks for the run of the skipped one.
   */
  async #findOverlappingRun({
    scheduleId,
    overlap,
    skippedMs,
    lastRunId,
  }: ScheduleView): Promise<RunRecord | undefined> {
    const { documents } = this.#options;
    if (overlap !== "skip") return undefined;
    const find = async (runId: string | undefined) => (runId ? await documents.getRun?.(runId) : undefined);
    const previous =
      (await find(skippedMs === undefined ? undefined : scheduledRunId(scheduleId, skippedMs))) ??
      (await find(lastRunId));
    return previous && !isEnding(previous.state.status) ? previous : undefined;
  }

  async #skipIfOverlapping(entry: DocumentEntry<ScheduleView>): Promise<boolean> {
    const { ports } = this.#options;
    const { scheduleId, cron, timeZone, nextMs: dueMs } = entry.value;
    const previous = cron !== undefined && (await this.#findOverlappingRun(entry.value));
    if (!previous || previous.spec.runId === scheduledRunId(scheduleId, dueMs)) return false;
    const nextMs = await nextTickMs({ cron, timeZone }, ports.clock.wallMs());
    const skipped = { ...entry.value, lastRunId: previous.spec.runId, skippedMs: dueMs, nextMs };
    await this.#collection.put(scheduleId, withEnd(skipped), entry);
    this.#due.onWritten(nextMs);
    return true;
  }
}

/** Stores the schedule of a caller of the runs API, under that caller's residency rule. */
export async function putCallerSchedule(
  coordinator: CoordinatorCore,
  schedules: Schedules,
  request: ScheduleRequest,
  callerRule: CallerRule,
): Promise<ScheduleView> {
  if (callerRule) {
    // The caller's rule is stored with the schedule, because the caller is unknown when it fires.
    const given = normalizeRunContext(request.run?.context ?? {});
    const context = { ...given, residency: coordinator.enforcer.resolveRule(given.residency, callerRule) };
    request = { ...request, run: { ...request.run, context } };
  }
  const schedule = await schedules.put(request);
  const { scheduleId, run } = schedule;
  if (servedVersions(coordinator.workers(), run.graph).length > 0) return schedule;
  // An unknown graph is only worth a warning, because its workers may be deployed before the first tick.
  const catalog = await coordinator.catalog(run.graph, scheduleId).catch(() => undefined);
  const text = "No worker has served the graph of a new schedule; check its name, or start its workers";
  if (catalog?.length === 0) coordinator.ports.logger.log("warn", text, { scheduleId, graph: run.graph });
  return schedule;
}

/** Releases before 0.6 stored these and ignored them. A listing must not show them as if they applied, and `put` would refuse them. */
function withoutMisplacedOptions(view: ScheduleView): ScheduleView {
  return Object.fromEntries(
    Object.entries(view).filter(([name, value]) => !placeOfScheduleOption(name, value)),
  ) as ScheduleView;
}

function toSubmitRequest(run: ScheduleView["run"], runId: string): SubmitRequest {
  // A tick has no caller that could retry it, so it queues behind a durable wait too.
  const queues = run.threadId !== undefined && (run.whenBusy ?? "enqueue") === "enqueue";
  return { ...unpackResume(run), ...(queues && { whenBusy: "hold" }), runId, threadId: run.threadId ?? runId };
}

function otherTenantsSchedule(): AgentmaticError {
  const text = "scheduleId: another tenant has a schedule with this ID. Make the ID unique among all tenants.";
  return new AgentmaticError("AlreadyExists", text, { details: { field: "scheduleId" } });
}

function scheduleNotFound(scheduleId: string): AgentmaticError {
  return new AgentmaticError("NotFound", `Schedule ${scheduleId} was not found.`);
}

/** An invalid option would fail every tick, and break the listing of all schedules over RPC. */
function checkScheduledRun(run: ScheduleRequest["run"]): void {
  if (typeof run?.graph !== "string" || run.graph === "")
    throw invalid("run.graph", "must be the name of a workflow or graph");
  if (run.encoded) {
    const { kind, input, settings } = run.encoded;
    if (kind !== "resume" || !(input instanceof Uint8Array) || settings)
      throw invalid("run.encoded", "cannot be scheduled; pass `input` and `settings` as JSON");
    validateEncodedRun(run.encoded);
  }
  checkRunOptions(run);
  parseStartTime(run);
  checkOneOf("whenBusy", run.whenBusy, whenBusyNames);
  if (run.version !== undefined) checkId("version", run.version);
  if (run.checkpointId !== undefined) checkId("checkpointId", run.checkpointId);
  if (run.settings !== undefined) checkSettings(run.settings);
  if (run.webhook !== undefined && typeof run.webhook !== "string") throw invalid("webhook", "must be a string");
}

/**
 * An application may register its schedules at every start. A tick that it missed while it was down must stay due, and a pause
 * must hold. With `overlap`, the last run also counts after a change of times.
 */
function withProgress(schedule: ScheduleView, stored: ScheduleView | undefined): ScheduleView {
  if (!stored) return schedule;
  const keepsTimes = hasSameTimes(schedule, stored);
  const { lastRunId, skippedMs, isPaused, manualRuns } = stored;
  const history = { ...(lastRunId !== undefined && { lastRunId }), ...(skippedMs !== undefined && { skippedMs }) };
  return {
    ...schedule,
    ...(keepsTimes && { nextMs: Math.min(schedule.nextMs, stored.nextMs) }),
    ...((keepsTimes || schedule.overlap === "skip") && history),
    ...(isPaused && { isPaused, nextMs: neverMs }),
    ...(manualRuns && { manualRuns }),
  };
}

function withEnd(schedule: ScheduleView): ScheduleView {
  const { nextMs, untilMs = neverMs, isCancelled } = schedule;
  return isCancelled || nextMs > untilMs ? { ...schedule, nextMs: neverMs } : schedule;
}
