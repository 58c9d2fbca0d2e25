/** Sends a resume to the run that it continues, and wakes that run. Every entry point does this before it would admit a record. */

import { AgentmaticError } from "../../../errors.ts";
import { canRetry } from "../../../run/classify-run-end.ts";
import { annotateAdmissionError } from "../../../run/errors/idempotent-retry-advice.ts";
import { acceptsMessages, receiveMessage, withVersion } from "../../../run/lifecycle/pause-transitions.ts";
import { namedTenant } from "../../../run/owner.ts";
import { buildRunSpec } from "../../../run/request/build-run-spec.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import { isWithinRule } from "../../../run/residency/rule.ts";
import { isTerminal, noteOf, type ResidencyRule, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { runIdReused, runNotFound, threadBusy } from "../../checkpoint/store-errors.ts";
import {
  encodeMessage,
  type Keyed,
  type ResumeOptions,
  readResumes,
  resumeTopic,
  type StoredResume,
} from "../messages/stored-messages.ts";
import { readWaitingHead } from "../pending-waits.ts";
import { renewEndReports } from "../thread-runs/end-reports.ts";
import { claimThreadForTenant } from "../thread-tenant.ts";
import { wakeRun } from "../wake-run.ts";
import { decodeSettings, inheritMetadata } from "./inherit-options.ts";
import { closesQuestions, takesAnyAnswer } from "./open-questions.ts";
import {
  bindToQuestions,
  buildStoredResume,
  excludesRivals,
  findResumeTarget,
  questionKey,
  type ResumeRequest,
  type ResumeTarget,
} from "./plan-resume.ts";
import { continuesWork, readResume } from "./read-resume.ts";
import { cancelledError, staleAnswerError } from "./refused-answers.ts";
import { checkMayReopen, type ReopeningHost, reopenRun } from "./reopen-run.ts";
import {
  deleteResumeAlias,
  type ResumeAlias,
  readResumeAlias,
  type StoredAlias,
  showsResumesAsRuns,
  writeResumeAlias,
} from "./resume-aliases.ts";

export interface AdmissionHost extends ReopeningHost {
  readonly enforcer: ResidencyEnforcer;
  /** Set for a graph without an app, which cannot run children. */
  readonly hasOnlyCheckpointer?: boolean | undefined;
  /** Whether a worker keeps its threads in a memory store of its own, which the host cannot read. */
  readonly hasPrivateStores?: boolean | undefined;
  /** Calls `reopen` for a run that has ended, or throws `ThreadBusy` if the run's key rejects it. Absent without a gate. */
  reopenInKeyLine?(run: RunRecord, reopen: () => Promise<RunRecord | undefined>): Promise<RunRecord | undefined>;
}

export interface ContinueOptions {
  /** Residency rules that always apply, such as the caller's and the graph's. */
  readonly within: readonly ResidencyRule[];
  /** Becomes the run's coordinator. Null if the caller executes the run itself. */
  readonly coordinator: string | null;
  /** May throw to reject the resume before its residency rule narrows the thread's. */
  readonly checkRule?: ((spec: RunSpec) => void) | undefined;
  /** May throw to reject the resume before it is stored. `spec` has the resume's ID and the run's owner. `isNewWork` is false for the first answer to a question. */
  readonly accept?: ((spec: RunSpec, isNewWork: boolean) => void) | undefined;
}

export interface SentResume extends Pick<ContinueOptions, "coordinator"> {
  /** The run's record after the wake-up. It may lack its input. */
  readonly run: RunRecord;
  /** The ID of the resume. */
  readonly id: string;
  /** The key of its message. */
  readonly key: string;
  /** The thread's commit number before the resume. */
  readonly afterSeq: number;
  /** Whether an earlier request has sent it. */
  readonly isRepeat: boolean;
  /** Whether this call has queued the run's next attempt, which the caller must begin. */
  readonly hasWoken: boolean;
  /** Whether it has neither an answer nor a Command, so that a run which ends without it has done what it asks. */
  readonly isPlain: boolean;
  /** Set if only an earlier resume could make the run refuse it. */
  readonly isAcceptable?: boolean;
  /** Its sender, if it is an answer that this call has stored. */
  readonly answer?: StoredResume["answer"];
}

/**
 * Returns undefined if the request is no resume, or needs a record of its own. A resume is accepted once its message is stored.
 *
 * @throws `FailedPrecondition` if another answer or a cancellation came first, and `AlreadyExists` if another request has used its `runId`.
 */
export async function continueRun(
  host: AdmissionHost,
  request: BoundRequest,
  options: ContinueOptions,
): Promise<SentResume | undefined> {
  if (!continuesWork(request)) return undefined;
  const spec = await bindToThread(host, buildRunSpec(request, host.ports), options);
  const sender = new ResumeSender(host, { ...readResume(spec), request, spec }, options);
  try {
    return await retryOnConflict(() => sender.send());
  } catch (thrown) {
    throw annotateAdmissionError(thrown, spec.runId);
  }
}

/** The tenant is checked after the resume's residency rule has allowed this store, but before that rule narrows the thread's. */
async function bindToThread(
  { saver, ports, enforcer }: AdmissionHost,
  spec: RunSpec,
  { within, checkRule }: ContinueOptions,
): Promise<RunSpec> {
  let claimed: Promise<void> | undefined;
  const claimThread = () => (claimed ??= claimThreadForTenant(saver, spec.threadId, spec, ports, "NotFound"));
  const accept = (bound: RunSpec) => {
    checkRule?.(bound);
    return claimThread();
  };
  const bound = within.length > 0 || enforcer.mayHaveRule(spec) ? await enforcer.bind(spec, within, accept) : spec;
  if (namedTenant(spec) !== undefined) await claimThread();
  return bound;
}

/** The facts about a resume that stay the same if it is sent again. */
type Address = Omit<ResumeAlias, "isSent"> & { readonly version?: string };

class ResumeSender {
  readonly #host: AdmissionHost;
  readonly #saver: Saver;
  readonly #resume: ResumeRequest;
  readonly #options: ContinueOptions;

  constructor(host: AdmissionHost, resume: ResumeRequest, options: ContinueOptions) {
    this.#host = host;
    this.#saver = host.saver;
    this.#resume = resume;
    this.#options = options;
  }

  /** Throws `Conflict` if the run has changed before anything was accepted. The next call then decides anew. */
  async send(): Promise<SentResume | undefined> {
    const { runId: chosenId } = this.#resume.request;
    if (chosenId !== undefined) {
      const [alias, record] = await Promise.all([
        readResumeAlias(this.#saver, chosenId),
        this.#saver.getRun(chosenId, { omitInput: true }),
      ]);
      // The store decides whether the request repeats that record.
      if (record) return undefined;
      const repeated = alias && (await this.#repeat(alias));
      if (repeated) return repeated;
    }
    const target = await findResumeTarget(this.#saver, this.#resume);
    return target && (await this.#sendFirst(target));
  }

  async #sendFirst(target: ResumeTarget): Promise<SentResume> {
    const { request, spec } = this.#resume;
    const { run } = target;
    const { resumed } = noteOf(run.state);
    if (resumed?.id === spec.runId)
      return await this.#wake(run, { id: resumed.id, key: this.#ownKey(run), afterSeq: run.headSeq }, true);
    const address = this.#address(target);
    const { questions = [] } = address;
    if (address.reopens) checkMayReopen(this.#host, run);
    // An answer that an ended run has left is outdated once this one reopens the run.
    const rival = isAtRest(run) || address.reopens ? undefined : await this.#findRival(run, questions);
    if (rival && (rival.id === spec.runId || excludesRivals(this.#resume, run)))
      return await this.#joinRival(run, rival);
    const isFirstAnswer = questions.length > 0 && !rival && !address.reopens;
    const { runId, graph, residency, key = run.spec.key } = spec;
    const continued = { ...run.spec, runId, graph, ...(residency && { residency }), ...(key !== undefined && { key }) };
    this.#options.accept?.(continued, !isFirstAnswer && !(isAtRest(run) && this.#resume.answer));
    const needsAlias = request.runId !== undefined || address.isAnnounced;
    const alias = needsAlias ? await writeResumeAlias(this.#saver, address, this.#host.ports) : address;
    return await this.#deliver(target, alias, isFirstAnswer || isAtRest(run));
  }

  /** Returns undefined if the alias has outlived its run. */
  async #repeat(alias: StoredAlias): Promise<SentResume | undefined> {
    const run = await this.#saver.getRun(alias.runId, { omitInput: true });
    if (run?.spec.threadId !== alias.threadId || run.spec.createdAtMs !== alias.runCreatedAtMs)
      return void (await deleteResumeAlias(this.#saver, alias));
    if (alias.inputHash !== this.#resume.spec.inputHash) throw runIdReused(alias.id);
    if (alias.isSent && !hasLostMessage(run, alias)) return await this.#wake(run, alias, true);
    const head = await readWaitingHead(this.#saver, alias.threadId);
    return { ...(await this.#deliver({ run, head }, alias, true)), isRepeat: true };
  }

  #address(target: ResumeTarget): Address {
    const { runId: id, threadId, inputHash, createdAtMs: sentAtMs } = this.#resume.spec;
    const { run, head } = target;
    const questions = bindToQuestions(this.#resume, target);
    const reopens = canRetry(run.state.status);
    const isExclusive = questions && !reopens && excludesRivals(this.#resume, run);
    const isAhead = this.#resume.answer && !questions && !run.state.pause && !reopens;
    return {
      id,
      runId: run.spec.runId,
      threadId,
      inputHash,
      key: isExclusive ? questionKey(run, questions) : this.#ownKey(run, reopens),
      sentAtMs,
      attempt: run.state.attempt,
      afterSeq: run.headSeq,
      ...describeForClients(run, this.#resume.request),
      ...(head && !isAhead && { checkpointId: head.checkpoint.checkpointId }),
      ...(questions && { questions }),
      ...(reopens && { reopens }),
    };
  }

  /** A resume that fails to reopen its run is withdrawn, which uses up its key. */
  #ownKey({ spec }: RunRecord, reopens = false): string {
    return hashJson([this.#resume.spec.runId, spec.runId, reopens && this.#host.ports.ids.next()], 32);
  }

  async #deliver(target: ResumeTarget, address: Address, ignoresLimits: boolean): Promise<SentResume> {
    const { key, runId, threadId, sentAtMs, checkpointId, questions } = address;
    const { ports } = this.#host;
    const isQueued = address.version !== undefined && !address.reopens && !isAtRest(target.run);
    const binding = {
      sentAtMs,
      ...(isQueued && { isQueued }),
      ...(checkpointId && { checkpointId }),
      ...(questions && { questions }),
    };
    const message = await buildStoredResume(this.#saver, this.#resume, target, binding, ports);
    const run = await this.#prepareRecord(target.run, message);
    const reopens = address.reopens && canRetry(run.state.status) && run.state.attempt === address.attempt;
    await this.#host.enforcer.queueCheckFor(this.#resume.spec)?.();
    if (acceptsMessages(run.state)) await renewEndReports(this.#host, run, message.options?.webhook);
    const { isDuplicate, status } = await this.#saver.waits.send({
      threadId,
      // Nothing is stored for a named run that has ended.
      runId: reopens ? undefined : runId,
      key,
      topic: resumeTopic,
      data: encodeMessage(message),
      atMs: sentAtMs,
      ...(ignoresLimits && { ignoresLimits }),
    });
    if (reopens) return await this.#markSent(address, await this.#reopen(run, address, message));
    if (isDuplicate) return await this.#onDuplicate(address);
    if (status === undefined || status === "succeeded" || canRetry(status)) return await this.#onMissedRun(address);
    // The store has made the same change, unless the run was out of date.
    const due = { ...run, state: receiveMessage(run.state, resumeTopic) ?? run.state };
    const needsVerdict =
      !run.state.pause ||
      !takesAnyAnswer(target.head, questions ?? [], sentAtMs) ||
      (this.#resume.answer && !questions);
    // If the run was no longer paused, the revision of `due` is that of another change, such as a cancellation, which a wake-up would undo.
    const sent =
      status === "interrupted"
        ? await this.#wake(due, address, false)
        : this.#describe(due, address, { isRepeat: false, hasWoken: false });
    return await this.#markSent(address, { ...sent, isAcceptable: !needsVerdict, answer: message.answer });
  }

  /** Any process may wake the run once the message is stored. The record must by then say where it may execute, and what to stream. */
  async #prepareRecord(known: RunRecord, { options }: StoredResume): Promise<RunRecord> {
    const { residency: rule } = this.#resume.spec;
    const residency = rule && !isWithinRule(known.spec.residency, rule) ? rule : undefined;
    const streams = String(options?.streams) === String(known.spec.streams) ? undefined : options?.streams;
    if (!residency && !streams) return known;
    const run = await this.#readRun(known.spec.runId, false);
    if (run.state.attempt !== known.state.attempt || run.state.status !== known.state.status) throw runChangedError();
    const spec = { ...run.spec, ...(residency && { residency }), ...(streams && { streams }) };
    const state = { ...run.state, revision: run.state.revision + 1 };
    // A wake-up must not claim a run with a residency rule (P28).
    if (residency && state.pause) {
      const { claimableAs: _, ...pause } = state.pause;
      state.pause = pause;
    }
    if (residency && !run.spec.residency) await this.#host.enforcer.auditWriter.admitLate(run, residency);
    const stored = await this.#saver.waits.replaceRun(run, { state, spec });
    if (!stored) throw runChangedError();
    return stored;
  }

  /** The key is that of an earlier copy of this request, or of a simultaneous answer to the same questions. */
  async #onDuplicate(address: Address): Promise<SentResume> {
    const { id, key, threadId } = address;
    const waiting = (await readResumes(this.#saver, threadId)).find((resume) => resume.key === key);
    const run = await this.#readRun(address.runId);
    const hasOwnKey = !address.questions || address.reopens || !excludesRivals(this.#resume, run);
    if (hasOwnKey || (waiting ?? noteOf(run.state).resumed)?.id === id)
      return await this.#markSent(address, await this.#wake(run, address, false));
    await this.#deleteAlias(address);
    if (waiting) return await this.#joinRival(run, waiting);
    // A refused answer leaves its questions open, under a new key.
    throw (await this.#saver.waits.readReply(threadId, key)) ? runChangedError() : staleAnswerError();
  }

  /** The run has ended since it was read. */
  async #onMissedRun(address: Address): Promise<never> {
    await this.#deleteAlias(address);
    if (!this.#resume.answer) throw runChangedError();
    throw closesQuestions(await this.#readRun(address.runId)) ? cancelledError(address.runId) : staleAnswerError();
  }

  /** Returns a waiting answer to one of these questions. */
  async #findRival({ spec }: RunRecord, questions: readonly string[]): Promise<Keyed<StoredResume> | undefined> {
    if (questions.length === 0) return undefined;
    const resumes = await readResumes(this.#saver, spec.threadId);
    return resumes.find((other) => other.runId === spec.runId && other.questions?.some((id) => questions.includes(id)));
  }

  /** An equal answer by interrupt ID and without a `runId` counts as a repetition, as after a double click or a lost response. */
  async #joinRival(run: RunRecord, rival: Keyed<StoredResume>): Promise<SentResume> {
    const { request, spec, answer } = this.#resume;
    const isEqual =
      rival.input.length === spec.input.length && rival.input.every((byte, at) => byte === spec.input[at]);
    if (isEqual && (spec.runId === rival.id || (request.runId === undefined && answer?.kind === "byId")))
      return await this.#wake(run, { ...rival, afterSeq: run.headSeq }, true);
    throw request.whenBusy === "reject" ? threadBusy(spec.threadId, run.spec.runId) : staleAnswerError();
  }

  async #reopen(run: RunRecord, address: Address, message: StoredResume): Promise<SentResume> {
    const { key, threadId, runId } = address;
    const { coordinator } = this.#options;
    const { version } = this.#resume.spec.graph;
    const whole = message.options && (await this.#readRun(runId, false));
    const spec = whole && withLimits(whole.spec, message.options);
    const withdraw = async (error: unknown) => {
      await this.#saver.waits.replaceMessage(threadId, key, null);
      await this.#deleteAlias(address);
      throw error;
    };
    const current = whole ? { ...run, spec: whole.spec } : run;
    const { webhook } = message.options ?? {};
    const reopen = () => reopenRun(this.#host, current, { coordinator, version, messageKey: key, spec, webhook });
    const reopened = await (this.#host.reopenInKeyLine?.(current, reopen) ?? reopen()).catch((thrown: unknown) =>
      AgentmaticError.is(thrown, "ThreadBusy") ? withdraw(thrown) : Promise.reject(thrown),
    );
    if (reopened)
      return {
        ...this.#describe(reopened, address, { isRepeat: false, hasWoken: true }),
        isAcceptable: !this.#resume.answer,
      };
    const latest = await this.#readRun(runId);
    if (noteOf(latest.state).reopened?.messageKey === key)
      return this.#describe(latest, address, { isRepeat: true, hasWoken: false });
    if (latest.state.attempt === run.state.attempt) return await this.#reopen(latest, address, message);
    return await withdraw(runChangedError());
  }

  /** The resume has been accepted, and the store has made its run due. If this fails, any process wakes the run. */
  async #wake(
    run: RunRecord,
    address: Pick<Address, "id" | "key" | "afterSeq">,
    isRepeat: boolean,
  ): Promise<SentResume> {
    if (run.state.pause?.dueMs !== 0) return this.#describe(run, address, { isRepeat, hasWoken: false });
    const { coordinator } = this.#options;
    const from = withVersion(run, run.state, this.#resume.spec.graph.version);
    const atMs = this.#host.ports.clock.wallMs();
    const onlyIfFree = from === run.state;
    const woken = await wakeRun(this.#saver, run, { coordinator, atMs, from, onlyIfFree }).catch(() => undefined);
    return this.#describe(woken ?? run, address, { isRepeat, hasWoken: woken?.state.status === "queued" });
  }

  #describe(
    run: RunRecord,
    { id, key, afterSeq }: Pick<Address, "id" | "key" | "afterSeq">,
    result: Pick<SentResume, "isRepeat" | "hasWoken">,
  ): SentResume {
    const { answer, redirects } = this.#resume;
    return {
      run,
      id,
      key,
      afterSeq,
      ...result,
      coordinator: this.#options.coordinator,
      isPlain: !answer && !redirects,
    };
  }

  /** A store forgets old keys, so the alias itself must show that the message was stored. If this fails, the key still does. */
  async #markSent(address: Address, sent: SentResume): Promise<SentResume> {
    const mark = (alias: Address | undefined) =>
      alias?.version === undefined
        ? undefined
        : writeResumeAlias(this.#saver, { ...alias, isSent: true }, this.#host.ports);
    // The run, or a copy of this request, may have changed the alias meanwhile.
    const markLatest = async () => await mark(await readResumeAlias(this.#saver, address.id));
    await mark(address)?.catch(() => retryOnConflict(markLatest).catch(() => undefined));
    return sent;
  }

  async #deleteAlias({ version, ...alias }: Address): Promise<void> {
    if (version !== undefined) await deleteResumeAlias(this.#saver, { ...alias, version });
  }

  async #readRun(runId: string, omitInput = true): Promise<RunRecord> {
    const run = await this.#saver.getRun(runId, { omitInput });
    if (!run) throw runNotFound(runId);
    return run;
  }
}

/** Keeps what the record loses once it accepts the resume. Only the LangGraph API shows this. */
function describeForClients(
  { spec, state }: RunRecord,
  request: BoundRequest,
): Pick<ResumeAlias, "runCreatedAtMs" | "before" | "metadata" | "isAnnounced"> {
  const { status, outcome } = state;
  const inherited = spec.metadata === undefined ? undefined : (JSON.parse(spec.metadata) as JsonObject);
  const metadata = JSON.stringify(inheritMetadata(inherited, request.metadata));
  const before = {
    // A busy run takes the resume at its next pause.
    status: isTerminal(status) ? status : "interrupted",
    checkpointId: outcome?.checkpointId ?? undefined,
    error: canRetry(status) ? outcome?.error : undefined,
    metadata: noteOf(state).resumed ? undefined : spec.metadata,
  };
  const isAnnounced = showsResumesAsRuns(spec) || showsResumesAsRuns({ metadata });
  return { runCreatedAtMs: spec.createdAtMs, before, metadata, ...(isAnnounced && { isAnnounced }) };
}

/** The limits that may have stopped a run must not stop it again before it has accepted the resume. Other options wait until then. */
function withLimits({ deadlineMs: _, ...spec }: RunSpec, options: ResumeOptions): RunSpec {
  const { deadlineMs, maxAttempts } = options;
  const { chainLimits } = decodeSettings(options);
  const settings = chainLimits && encodeValue({ ...decodeSettings(spec), chainLimits }, "settings");
  return { ...spec, maxAttempts, ...(deadlineMs !== undefined && { deadlineMs }), ...(settings && { settings }) };
}

/** Whether the run is paused, and has no resume waiting. */
function isAtRest({ state: { pause } }: RunRecord): boolean {
  return pause !== undefined && pause.dueMs !== 0;
}

/**
 * Whether a failover has lost a resume's message but kept its alias (P32). The run is then still as the resume found it, although
 * the message would have made it due or reopened it.
 */
function hasLostMessage(run: RunRecord, alias: ResumeAlias): boolean {
  if (alias.isWithdrawn || alias.refusal) return false;
  const isUnchanged = run.state.attempt === alias.attempt && run.headSeq === alias.afterSeq;
  return isUnchanged && (isAtRest(run) || alias.reopens === true);
}

function runChangedError(): AgentmaticError {
  return new AgentmaticError("Conflict", "The run kept changing while the resume was being sent. Try again.");
}
