/** Brings the runs of one parent's children in line with its log, and the log in line with the runs. Every step may be repeated. */

import { AgentmaticError, errorValue, fromErrorValue } from "../../errors.ts";
import { startsCancelled } from "../../run/cancellation-terms.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { zoneOf } from "../../run/ids.ts";
import { tenantOf } from "../../run/owner.ts";
import { ThreadRuleStore } from "../../run/residency/thread-rule-store.ts";
import { isTerminal, keyOf, type ResidencyRule, type RunRecord } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { GraphRef, RunEnd } from "../../run/worker-protocol-types.ts";
import { cancelWorkflowRuns } from "../../storage/cancellation/cancel-workflow-runs.ts";
import { stringifyTagged } from "../../storage/checkpoint/codec/state-codec.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import { mayRollBack } from "../../storage/checkpoint/read/may-roll-back.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { ChildLog } from "../../storage/waits/children/child-log.ts";
import type { LogEntry } from "../../storage/waits/children/child-log-entries.ts";
import { type Child, currentTry } from "../../storage/waits/children/child-log-state.ts";
import { awaitsRetry } from "../../storage/waits/children/child-tries.ts";
import { findWithdrawal, isForLostCall } from "../../storage/waits/children/late-admissions.ts";
import { checkParentCanFollow } from "../../storage/waits/children/restricted-results.ts";
import { executeCommand, resendLostSignals } from "./child-commands.ts";
import { buildEndEntry, buildFailureEntry, buildQuestionEntries } from "./child-outcomes.ts";
import { buildChildRequest, buildSubmissionRequest, readCancellations, readExtras } from "./child-run-request.ts";
import type { InFlightChildren } from "./in-flight-children.ts";

export interface EndedRun {
  readonly spec: SpecSummary;
  /** Absent if the outcome must be read from the store. */
  readonly end: RunEnd | undefined;
}

const batchSize = 64;
/** Ends must be recorded even if the workers drain the queue as fast as it is filled. */
const maxAdmissionsPerPass = 256;
/** How long a child is tried while no connected worker could take it, as happens during a deploy. */
const placementGraceMs = 10_000;
const readmissionGraceMs = 1_000;
/** Limits the output of an event that has cancelled a large backlog. */
const maxListedCancellations = 1_000;

export class ChildReconciler {
  readonly #host: ChildHost;
  readonly #log: ChildLog;
  readonly #inFlight: InFlightChildren;
  /** The children that need no further check until one of their runs ends or their `phaseOf` changes from this value. */
  readonly #checked: Map<Child, number> = new Map();
  /** The graphs resolved in this pass. */
  readonly #graphs: Map<string, Promise<GraphRef>> = new Map();
  readonly #unplaceableSinceMs: Map<string, number> = new Map();
  /** Read in each pass, because the parent's thread may have been narrowed since it asked for a child. */
  #parentRule: Promise<ResidencyRule | undefined> | undefined;
  #entries: LogEntry[] = [];
  /** Set by any entry except `admitted`. Those entries wait for the next append, which halves the writes. */
  #mustAppend = false;
  /** The IDs of the children that this pass has admitted. */
  #admitted: string[] = [];
  /** The positions of the children whose runs have not been read since their admission was logged. */
  readonly #unconfirmed: Set<number> = new Set();
  /** When each admitted child's run was first found missing, by position. */
  readonly #missingSinceMs: Map<number, number> = new Map();
  /** The positions of the submissions whose runs this process may have stored. */
  readonly #submitted: Set<number> = new Set();
  /** The positions of the children that have been reported as waiting for a process in their regions. */
  readonly #reportedAsLeft: Set<number> = new Set();
  #errors: unknown[] = [];
  #refusals = 0;
  /** Whether the last pass left a child waiting for room in the queue. */
  isBlocked = false;
  /** Whether the last pass left a child's admission to a process in the child's regions. */
  hasLeftChildren = false;
  /** Whether the last pass stopped early, or the log changed too late for it to act. */
  mayHaveMore = false;

  constructor(host: ChildHost, log: ChildLog, inFlight: InFlightChildren) {
    this.#host = host;
    this.#log = log;
    this.#inFlight = inFlight;
  }

  /** Makes the next pass read every admitted child. The supervisor that saw a child end may have died before logging it. */
  forgetChecks(): void {
    this.#checked.clear();
    this.#mustAppend = true;
  }

  /** Takes the children whose runs have ended, by ID. Returns the errors of the steps that must be tried again. */
  async reconcile(ended: ReadonlyMap<string, EndedRun>): Promise<readonly unknown[]> {
    const log = this.#log;
    this.#errors = [];
    this.#graphs.clear();
    this.#parentRule = undefined;
    this.isBlocked = false;
    this.hasLeftChildren = false;
    await this.#inBatches([...ended], ([childId, run]) => this.#onEnded(log.find(childId), run));
    await this.#append();
    const { position } = log.state;
    await this.#executeCommands();
    await this.#inBatches(
      [...log.state.cancelling].filter((child) => !this.#isChecked(child)),
      (child) => this.#check(child),
    );
    for (const group of log.state.groups.values()) await this.#checkGroup(group);
    await this.#append();
    for (const { pendingRetry } of log.state.dueRetries) this.#add(pendingRetry!);
    await this.#append();
    const isCutShort = this.#admitted.length >= maxAdmissionsPerPass && this.#entries.length > 0;
    await this.#undoLateAdmissions();
    this.mayHaveMore = !log.state.isSettled && (isCutShort || log.state.position !== position);
    return this.#errors;
  }

  /**
   * Call this with the store's log, once this one is obsolete. It keeps a run from being submitted twice (P32):
   *
   * 1. This supervisor reads a `ctx.submit` in the log.
   * 2. A failover loses the parent's admission, and the log with it.
   * 3. This supervisor stores the submitted run.
   * 4. The parent's caller submits it again. Like any run that reuses an ID, it derives new IDs for its submissions.
   */
  async recordLostSubmissions(current: ChildLog): Promise<void> {
    if (!mayRollBack(this.#host.saver)) return;
    const { state } = this.#log;
    const entries = [...this.#submitted].flatMap((index): LogEntry[] => {
      const { start, end } = state.children[index]!;
      if (end || current.state.byKey.has(start.key)) return [];
      return [{ type: "lost-submission", call: state.hashCall(start), submissionId: start.submissionId! }];
    });
    await current.append(entries);
  }

  async #onEnded(child: Child | undefined, { spec, end }: EndedRun): Promise<void> {
    if (!child) return;
    this.#checked.delete(child);
    if (child.end) return;
    if (end?.status === "succeeded" && (end.values || end.live) && !isForLostCall(spec, child))
      this.#add(await buildEndEntry(this.#host, this.#log, currentTry(child), end));
    else await this.#check(child);
  }

  /** A child's commands keep their order, so one that must wait holds back the later ones. */
  async #executeCommands(): Promise<void> {
    const { commands, children } = this.#log.state;
    if (commands.size === 0) return;
    const queues = Map.groupBy(commands.values(), ({ type, index }) => (type === "follow-up" ? type : type + index));
    await this.#inBatches([...queues.values()], async (queue) => {
      for (const command of queue) {
        if (!(await executeCommand(this.#host, this.#log, command))) return;
        await this.#log.append([{ type: "handled", key: command.key }]);
        // A failover between the two steps would have lost the command's effect, and kept the entry (P32).
        await executeCommand(this.#host, this.#log, command);
        this.#checked.delete(children[command.index]!);
      }
    });
  }

  /** All processes agree on which children are within the concurrency limit, and a child stays within it until it ends. */
  async #checkGroup(group: ReadonlySet<Child>): Promise<void> {
    const batch: Child[] = [];
    let [position, isFull] = [0, false];
    const checkBatch = () => this.#checkInOrder(batch.splice(0));
    for (const child of group) {
      if (++position > (child.start.concurrency ?? position) || this.#log.state.isClosed) break;
      if (this.#isChecked(child) || child.cancelled) continue;
      const isNew = !child.isAdmitted && !this.#inFlight.has(this.#log.idOf(child));
      if (batch.length === batchSize || (isNew && batch.length >= this.#capacityFor(child))) {
        const [errors, refusals] = [this.#errors.length, this.#refusals];
        await checkBatch();
        isFull =
          this.#errors.length > errors ||
          this.#refusals > refusals ||
          this.#admitted.length >= maxAdmissionsPerPass ||
          this.#capacityFor(child) <= 0;
      }
      if (isNew && isFull) {
        this.isBlocked = true;
        break;
      }
      batch.push(child);
    }
    await checkBatch();
  }

  /** Submissions for one key are admitted in the order of their calls, so one that must wait holds back the later ones. */
  async #checkInOrder(children: readonly Child[]): Promise<void> {
    const readKey = async (child: Child) =>
      child.start.submissionId && (await readExtras(this.#log, child)).submission?.threadId;
    const keys = children.some(({ start }) => start.submissionId) ? await Promise.all(children.map(readKey)) : [];
    const queues = Map.groupBy(children, (child, index) => keys[index] || child);
    await this.#inBatches([...queues.values()], async (queue) => {
      for (const child of queue) {
        await this.#check(child);
        if (!this.#isChecked(child)) return;
      }
    });
  }

  async #check(current: Child): Promise<void> {
    const [host, log] = [this.#host, this.#log];
    // The log may advance during the reads, and entries must name the state that they were decided in.
    const child = { ...current };
    const childId = log.idOf(child);
    const isAnswerPending = [...log.state.commands.values()].some(
      ({ type, index }) => type === "answer" && index === child.index,
    );
    if (child.end || log.state.isClosed) return;
    const run = await host.saver.getRun(childId);
    if (run && run.spec.parent?.runId !== log.parent.runId)
      await this.#fail(child, new AgentmaticError("AlreadyExists", `Another run already has the ID ${childId}.`));
    else if (run && isForLostCall(run.spec, child)) return await this.#awaitRemoval(child, run);
    else if (!run || (await host.isInRegion(childId))) {
      if (run && mayRollBack(host.saver)) await resendLostSignals(host, log, child, run);
      if (run && !awaitsRetry(child, run)) await this.#observe(child, run, isAnswerPending);
      else if (child.cancelError) await this.#fail(child, fromErrorValue(child.cancelError));
      else if (child.cancelled) await this.#fail(child, new AgentmaticError("Cancelled", "the run was cancelled"));
      else if (child.isAdmitted && !this.#unconfirmed.has(child.index)) return await this.#failIfStillMissing(child);
      else if (child.start.hasHandle && (await this.#mustLeaveToRegion(child))) return this.#leaveToRegion(child);
      else if (!(await this.#admit(child, run))) return;
    }
    this.#checked.set(current, phaseOf(child));
  }

  /**
   * `startChild` has accepted the child through a coordinator inside the child's rule, and this one may have taken over since. A
   * refusal would end the child without a run, and its parent may never ask for the result.
   */
  async #mustLeaveToRegion(child: Child): Promise<boolean> {
    const readRules = async () => {
      // The admission reports an unknown graph or a lost payload.
      const graph = await this.#resolveGraph(child).catch(() => undefined);
      const extras = await readExtras(this.#log, child).catch((thrown: unknown) =>
        isInfrastructureError(thrown) ? Promise.reject(thrown) : undefined,
      );
      return [graph?.residency, extras?.residency].filter((rule) => rule !== undefined);
    };
    return (await this.#host.mustLeaveToRegion?.(this.#log.idOf(child), readRules)) === true;
  }

  #leaveToRegion(child: Child): void {
    this.hasLeftChildren = true;
    if (this.#reportedAsLeft.has(child.index)) return;
    this.#reportedAsLeft.add(child.index);
    const text =
      "A started child is outside this coordinator's region; it waits for a coordinator in its allowed regions";
    this.#host.ports.logger.log("warn", text, { runId: this.#log.idOf(child), graph: child.start.graph });
  }

  /** After a failover, the supervisor that logged the admission may be about to repeat it (P32). */
  async #failIfStillMissing(child: Child): Promise<void> {
    const nowMs = this.#host.ports.clock.monotonicMs();
    const sinceMs = this.#missingSinceMs.get(child.index) ?? nowMs;
    this.#missingSinceMs.set(child.index, sinceMs);
    if (mayRollBack(this.#host.saver) && nowMs - sinceMs < readmissionGraceMs) return void this.#block();
    const text = "the run's thread was deleted, or lost in a store failover";
    await this.#fail(child, new AgentmaticError("Cancelled", text));
  }

  /**
   * Waits for the removal of a run that has the child's ID but belongs to a call which a failover lost. The coordinator
   * deletes that run before dispatch. A later pass then admits the child. If only the log's shard went back, the run may
   * have been dispatched already, and the child fails.
   */
  async #awaitRemoval(child: Child, { state }: RunRecord): Promise<void> {
    // This process may have read the run in a newer state of the store than the log.
    await this.#log.refresh();
    if (this.#log.isObsolete) return void this.#block();
    if (state.claimSeq !== null || isTerminal(state.status)) {
      const text =
        "its ID belongs to a child whose start was lost in a store failover. Submit the parent's input again.";
      return await this.#fail(child, new AgentmaticError("DataLoss", text));
    }
    this.#block();
  }

  async #observe(child: Child, run: RunRecord, isAnswerPending: boolean): Promise<void> {
    const [host, log] = [this.#host, this.#log];
    const { spec, state } = run;
    const isPaused = state.status === "interrupted";
    if (isTerminal(state.status)) this.#inFlight.delete(spec.threadId);
    if (isTerminal(state.status) && !isPaused) {
      const end = await loadRunResult(host.saver, spec.runId, spec.threadId, state);
      return this.#add(await buildEndEntry(host, log, currentTry(child), end));
    }
    if (!child.isAdmitted) this.#add({ type: "admitted", ...currentTry(child) });
    if (child.cancelled) await host.cancel(run);
    // A run that is due may have an answer that it has yet to apply.
    else if (isPaused && !isAnswerPending && state.pause?.dueMs !== 0)
      for (const entry of await buildQuestionEntries(host, log, child, run)) this.#add(entry);
    await host.recover?.(run);
  }

  /** Returns false if the child must wait. */
  async #admit(child: Child, failed: RunRecord | undefined): Promise<boolean> {
    const childId = this.#log.idOf(child);
    if (this.#capacityFor(child) <= 0) return this.#block();
    this.#inFlight.add(childId, this.#queueKeyOf(child), child.start.graph);
    try {
      await this.#start(child, failed).catch((thrown: unknown) =>
        failed ? Promise.reject(thrown) : this.#storeRefused(child, thrown),
      );
    } catch (thrown) {
      this.#inFlight.delete(childId);
      const error = AgentmaticError.from(thrown);
      if (error.code === "ResourceExhausted" || !isInfrastructureError(error)) this.#submitted.delete(child.index);
      if (error.code === "ResourceExhausted" && error.retryAfterMs !== undefined) return this.#block();
      const isIdTaken = error.code === "AlreadyExists" && (await readExtras(this.#log, child)).submission?.runId;
      if (!isIdTaken && this.#isTemporary(child, error)) throw error;
      await this.#fail(child, error);
    }
    return true;
  }

  async #start(child: Child, failed: RunRecord | undefined): Promise<void> {
    if (child.start.isCancellation) return await this.#cancelRuns(child);
    const request = await this.#buildRequest(child, await this.#resolveGraph(child), failed);
    const { submissionId, detached } = child.start;
    const residency = !submissionId && !detached && (await readExtras(this.#log, child)).residency;
    if (residency) await checkParentCanFollow(this.#host, this.#log, residency);
    if (child.start.submissionId) return await this.#submit(child, request);
    await this.#logAdmission(child, () => (failed ? this.#host.retry(failed, request) : this.#host.start(request)));
    // The log of an earlier release has nothing else to show that the retry has begun.
    this.#mustAppend ||= failed !== undefined;
    this.#unplaceableSinceMs.delete(child.start.graph);
  }

  /** Stores a refused `startChild` child as a failed run, because its parent may never wait for it. Rethrows temporary errors. */
  async #storeRefused(child: Child, thrown: unknown): Promise<void> {
    const { graph: name, version = "unknown", hasHandle } = child.start;
    const error = AgentmaticError.from(thrown);
    const { storeRefused } = this.#host;
    if (!storeRefused || !hasHandle || error.retryAfterMs !== undefined || this.#isTemporary(child, error))
      throw thrown;
    const request = await this.#buildRequest(child, { name, version }, undefined);
    await this.#logAdmission(child, () => storeRefused(request, errorValue(error)));
  }

  async #buildRequest(child: Child, graph: GraphRef, failed: RunRecord | undefined): Promise<BoundRequest> {
    const [host, log] = [this.#host, this.#log];
    const request = child.start.submissionId
      ? await buildSubmissionRequest(log, child, graph)
      : await buildChildRequest(host, log, child, graph, failed);
    this.#parentRule ??= new ThreadRuleStore(host.saver, host.ports.ids).get(log.parent.threadId);
    const within = [request.within ?? [], (await this.#parentRule) ?? []].flat();
    return { ...request, within, cancellations: await readCancellations(host, log, child) };
  }

  async #logAdmission(child: Child, admit: () => Promise<unknown>): Promise<void> {
    this.#admitted.push(this.#log.idOf(child));
    await admit();
    this.#entries.push({ type: "admitted", ...currentTry(child) });
  }

  /** A crash between the two steps repeats the admission, which then finds its run. */
  async #submit(child: Child, request: BoundRequest): Promise<void> {
    this.#submitted.add(child.index);
    const accepted = await this.#host.start(request);
    const runId = typeof accepted === "string" ? accepted : request.runId!;
    // A worker would cancel the run too, but only once its turn has come.
    const run = request.cancellations && (await this.#host.saver.getRun(runId, { omitInput: true }));
    if (run && startsCancelled(run)) await this.#host.cancel(run);
    await this.#succeed(child, runId);
  }

  /** Applies a workflow's `cancelOn` for the event that is the parent. */
  async #cancelRuns(child: Child): Promise<void> {
    const { cancellation } = await readExtras(this.#log, child);
    const event = (await this.#host.saver.getRun(this.#log.parent.runId, { omitInput: true }))?.spec;
    if (!event) throw new AgentmaticError("Cancelled", "the event's run has been deleted");
    const scope = { zone: zoneOf(event.threadId), tenant: tenantOf(event), preview: event.originPreview };
    const cancelled = await cancelWorkflowRuns(this.#host, { ...cancellation!, ...scope, event });
    await this.#succeed(child, cancelled.slice(0, maxListedCancellations));
  }

  async #succeed(child: Child, output: unknown): Promise<void> {
    this.#inFlight.delete(this.#log.idOf(child));
    const result = await this.#log.writePayload(stringifyTagged({ __end__: output }, "output"));
    this.#add({ type: "end", ...currentTry(child), status: "succeeded", result });
  }

  #block(): false {
    this.#refusals++;
    this.isBlocked = true;
    return false;
  }

  #isTemporary({ start }: Child, error: AgentmaticError): boolean {
    const { code, details } = error;
    // Another process has admitted the child, and the next check finds it.
    if (code === "AlreadyExists") return true;
    if (isInfrastructureError(error)) return details.reason !== "parent-deadline";
    const mayPass = details.filter !== undefined || (code === "FailedPrecondition" && details.field === undefined);
    if (!mayPass || !this.#host.firesTimers) return false;
    const nowMs = this.#host.ports.clock.monotonicMs();
    const sinceMs = this.#unplaceableSinceMs.get(start.graph) ?? nowMs;
    this.#unplaceableSinceMs.set(start.graph, sinceMs);
    return nowMs - sinceMs < placementGraceMs;
  }

  /**
   * Cancels the runs that this pass admitted too late. A coordinator deletes those of a deleted parent before dispatch.
   *
   * 1. This supervisor reads the log, and decides to admit a child.
   * 2. Another process logs the child's cancellation or deletion, and finds no run to stop.
   * 3. This supervisor admits the run.
   */
  async #undoLateAdmissions(): Promise<void> {
    const host = this.#host;
    if (this.#admitted.length === 0) return;
    await this.#log.refresh();
    const log = this.#log.isObsolete ? await ChildLog.open(host.saver, this.#log.parent, host.ports) : this.#log;
    for (const childId of this.#admitted) {
      const child = log.find(childId);
      const mayBeLate = child && (child.cancelled || (child.end && child.end.status !== "succeeded"));
      const run = mayBeLate ? await host.saver.getRun(childId) : undefined;
      if (run?.spec.parent && findWithdrawal(log, run) === "cancelled") await host.cancel(run);
    }
    this.#admitted = [];
  }

  #resolveGraph({ start: { graph, version } }: Child): Promise<GraphRef> {
    const key = `${graph}\n${version}`;
    // A thread without runs in the parent's zone gets the version for new work.
    if (!this.#graphs.has(key))
      this.#graphs.set(key, this.#host.resolveGraph(graph, this.#log.idOf({ index: -1 }), version));
    return this.#graphs.get(key)!;
  }

  #capacityFor(child: Child): number {
    if (child.start.isCancellation) return Number.POSITIVE_INFINITY;
    const key = this.#queueKeyOf(child);
    return this.#host.capacity(key, this.#inFlight.count(key, child.start.graph));
  }

  #queueKeyOf({ start }: Child): string {
    const { owner, queueKey } = this.#log.state.origins.get(start.origin)!;
    return queueKey ?? keyOf(owner);
  }

  #isChecked(child: Child): boolean {
    return this.#checked.get(child) === phaseOf(child);
  }

  async #fail(child: Child, error: AgentmaticError): Promise<void> {
    const { hasHandle, graph } = child.start;
    // No run shows this failure. The message may quote the run's data, and logs may leave its region.
    if (hasHandle && error.code !== "Cancelled") {
      const fields = { runId: this.#log.idOf(child), parentRunId: this.#log.parent.runId, graph, code: error.code };
      this.#host.ports.logger.log("error", "A started child could not run; listChildren shows the reason", fields);
    }
    this.#add({ ...(await buildFailureEntry(this.#log, currentTry(child), errorValue(error))), ...child.retryOf });
  }

  #add(entry: LogEntry): void {
    this.#entries.push(entry);
    this.#mustAppend = true;
  }

  async #append(): Promise<void> {
    if (!this.#mustAppend) return;
    try {
      await this.#log.append(this.#entries);
    } catch (thrown) {
      if (!this.#log.state.isClosed) throw thrown;
    }
    for (const entry of this.#entries) if (entry.type === "admitted") this.#unconfirmed.add(entry.index);
    this.#entries = [];
    this.#mustAppend = false;
    await this.#inBatches([...this.#unconfirmed], (index) => this.#confirmAdmission(index));
  }

  /** A failover may have lost the run and kept the later entry, which would make the child count as deleted (P32). */
  async #confirmAdmission(index: number): Promise<void> {
    const [host, log] = [this.#host, this.#log];
    const current = log.state.children[index];
    if (current?.isAdmitted && !current.end && !current.cancelled && !log.state.isClosed) {
      const run = await host.saver.getRun(log.idOf(current));
      // Without the run that it retries, the child's thread really has been deleted.
      if (run ? awaitsRetry(current, run) : !current.retryOf) {
        // The repeated admission needs the same check.
        this.#mustAppend = true;
        return void (await this.#admit({ ...current }, run));
      }
    }
    this.#unconfirmed.delete(index);
  }

  /** One child's error must not hold up the others. */
  async #inBatches<Item>(items: readonly Item[], visit: (item: Item) => Promise<void>): Promise<void> {
    for (let start = 0; start < items.length; start += batchSize)
      await Promise.all(
        items.slice(start, start + batchSize).map((item) => visit(item).catch((thrown) => this.#errors.push(thrown))),
      );
  }
}

/** Changes whenever the child is cancelled or retried. */
function phaseOf({ retries, cancelled }: Child): number {
  return 2 * retries + (cancelled ? 1 : 0);
}
