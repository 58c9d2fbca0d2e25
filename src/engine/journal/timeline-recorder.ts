/** Collects the timing of a run attempt's nodes and calls until the next commit stores it. */

import type { Clock } from "../../ports.ts";
import type { ModelCallSink, ObservedModelCall } from "../../run/api/model-call.ts";
import type { TimelineAttempt, TimelineSpan, TimelineSpanKind } from "../../run/api/timeline-and-graph-api.ts";
import { failureMessageOf } from "../../run/errors/error-group.ts";
import { encodeModelUsage, type ModelUsage, sumByModel, sumSpending } from "../../run/model-usage.ts";
import type { RunNote, RunRecord } from "../../run/run-record.ts";
import { costAttribute, genAi } from "../../run/telemetry/tracing/gen-ai-attributes.ts";
import type { Attributes } from "../../run/telemetry/tracing/tracing-interface.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import {
  type AttemptUsage,
  currentSegmentOf,
  type StoredSegment,
  type StoredSpan,
  type StoredSpanDetails,
  type StoredTimeline,
  type TimelineTail,
  timelineTailTaskId,
  type UsageWrite,
  usageTaskPrefix,
} from "../../storage/checkpoint/format/stored-timing-spans.ts";
import type { RunFinish, TaskWrites } from "../../storage/checkpoint/saver.ts";
import { raisedWaits } from "../../storage/waits/pending-waits.ts";
import type { CallSpan } from "../graph/nodes/node-context.ts";

export type EndSpan = (
  outcome: TimelineSpan["outcome"],
  inputTokens?: number,
  outputTokens?: number,
  call?: Partial<ModelCallDetails> & { readonly cost?: number | undefined },
) => void;

export interface ModelCallDetails {
  /** Called only if model calls are captured. */
  readonly observe: () => ObservedModelCall;
}

/** What `ctx.callSpan` returns on a worker. */
export interface TimelineCallSpan extends CallSpan {
  /** Call this with the request, and again with the result. */
  describe?(call: ModelCallDetails): void;
}

/** The graph in which a span runs. */
export interface SpanLocation {
  readonly ns: string;
  readonly plan: { readonly name: string };
  /** For a call, the node that makes it. */
  readonly node?: string | undefined;
}

const maxSpansPerCommit = 500;
const maxNameLength = 100;

export class TimelineRecorder {
  readonly #clock: Clock;
  readonly #modelCalls: ModelCallSink | undefined;
  /** Cleared once a commit has stored it. */
  #attempt: TimelineAttempt | undefined;
  /** Absent until the run has woken, because its record describes the first segment. */
  #segment: StoredSegment | undefined;
  #spans: TimelineSpan[] = [];
  /** The model calls in progress that would be captured, each with a function that returns its request. */
  readonly #openCalls: Map<EndSpan, ModelCallDetails["observe"]> = new Map();
  #taskNumber = 0;
  #usage: AttemptUsage;
  #modelUsage: readonly ModelUsage[] = [];
  /** The number of model calls that the store is known to have. */
  #storedCalls = 0;

  constructor(clock: Clock, attempt: Omit<TimelineAttempt, "startMs">, modelCalls?: ModelCallSink) {
    this.#modelCalls = modelCalls;
    this.#clock = clock;
    this.#attempt = { ...attempt, startMs: clock.wallMs() };
    this.#usage = { attempt: attempt.attempt, calls: 0, inputTokens: 0, outputTokens: 0, cost: 0 };
  }

  /** Call this before the first commit. `answer` is the one that the attempt applies, which the record does not show yet. */
  noteRun(run: RunRecord, answer: RunNote["answer"]): void {
    if (run.state.woken) this.#segment = { ...currentSegmentOf(run), ...(answer && { answer }) };
  }

  /** Starts a span, which is recorded only if the returned function is called. */
  start(kind: TimelineSpanKind, name: string, location?: SpanLocation, toolCallId?: string): EndSpan {
    const subgraph = location?.ns ? { ns: location.ns, graph: location.plan.name } : undefined;
    const startMs = this.#clock.wallMs();
    return (outcome, inputTokens = 0, outputTokens = 0, call) => {
      if (kind === "model")
        this.#countCall({
          model: name.slice(0, maxNameLength),
          calls: 1,
          inputTokens,
          outputTokens,
          cost: call?.cost ?? 0,
        });
      const isFull = this.#spans.length >= maxSpansPerCommit;
      if (isFull && kind !== "model") return;
      const durationMs = Math.max(0, this.#clock.wallMs() - startMs);
      const span = { kind, name, startMs, durationMs, outcome, inputTokens, outputTokens, cost: call?.cost };
      if (isFull) this.#spans[maxSpansPerCommit] = addToOverflow(this.#spans[maxSpansPerCommit], span);
      else
        this.#spans.push({
          ...span,
          ...subgraph,
          node: location?.node,
          toolCallId,
          callId: call?.observe && this.#modelCalls?.capture(call.observe),
        });
    };
  }

  /** The attempt's model calls so far. */
  get modelUsage(): readonly ModelUsage[] {
    return this.#modelUsage;
  }

  #countCall(call: ModelUsage): void {
    this.#modelUsage = sumByModel([...this.#modelUsage, call]);
    const models = encodeModelUsage(this.#modelUsage);
    this.#usage = { attempt: this.#usage.attempt, ...sumSpending([this.#usage, call]), models };
  }

  /** Saves pending writes, together with the usage of the model calls whose results may be among them. */
  saveWithUsage(
    writes: readonly TaskWrites[],
    { spec: { runId }, ticket }: RunRecord,
    save: (writes: readonly TaskWrites[]) => Promise<void>,
  ): Promise<void> {
    if (this.#usage.calls === this.#storedCalls || !writes[0]) return save(writes);
    const usage: UsageWrite = { ...this.#usage, runId };
    const { ns, checkpointId } = writes[0];
    // Concurrent requests may be stored in any order, so none replaces another's write.
    const taskId = `${usageTaskPrefix}${ticket}_${usage.attempt}_${this.nextTaskNumber()}__`;
    const write: TaskWrites = { ns, checkpointId, taskId, path: taskId, kind: "error", data: encodeValue(usage) };
    return save([write, ...writes]).then(() => {
      this.#storedCalls = Math.max(this.#storedCalls, usage.calls);
    });
  }

  /** Like `start`, but the call is also recorded if the run stops first, as it does when a model hangs. */
  startModelCall(name: string, location: SpanLocation, request: ModelCallDetails["observe"]): EndSpan {
    return this.#trackCall(this.start("model", name, location), request);
  }

  #trackCall(end: EndSpan, request: ModelCallDetails["observe"]): EndSpan {
    if (!this.#modelCalls) return end;
    this.#openCalls.set(end, request);
    return (...result) => {
      if (this.#openCalls.delete(end)) end(...result);
    };
  }

  /** Numbers the attempt's task executions and their reports. */
  nextTaskNumber(): number {
    return ++this.#taskNumber;
  }

  /** Waits for the captured calls that the recorded spans refer to. */
  flushModelCalls(): Promise<void> | undefined {
    return this.#modelCalls?.flush();
  }

  /** Records a model or tool call, and passes everything on to its tracing span. */
  observeCall(
    kind: "model" | "tool",
    attributes: Attributes,
    traced: CallSpan,
    location: SpanLocation,
  ): TimelineCallSpan {
    const name = String(attributes[genAi.tool] ?? attributes[genAi.requestModel] ?? kind);
    let end = this.start(kind, name, location, attributes[genAi.toolCallId] as string | undefined);
    let outcome: TimelineSpan["outcome"] = "ok";
    let results: Attributes = {};
    let details: ModelCallDetails | undefined;
    return {
      tell: (...args) => traced.tell(...args),
      around: (body) => traced.around(body),
      set(added) {
        results = { ...results, ...added };
        traced.set(added);
      },
      describe: (call) => {
        if (!details) end = this.#trackCall(end, call.observe);
        details = call;
      },
      fail(error) {
        outcome = "failed";
        traced.fail(error);
      },
      end() {
        const count = (attribute: string) => Number(results[attribute]) || 0;
        end(outcome, count(genAi.inputTokens), count(genAi.outputTokens), { ...details, cost: count(costAttribute) });
        traced.end();
      },
    };
  }

  /** Returns and forgets what has been recorded, for a commit made at `atMs` in the namespace `ns`. */
  drain(atMs: number, ns = ""): StoredTimeline | undefined {
    const attempt = this.#attempt;
    const spans = this.#spans.map((span) => toStoredSpan(span, atMs, ns));
    const usage = this.#spans.some(({ kind }) => kind === "model") && { usage: this.#usage };
    this.#attempt = undefined;
    this.#spans = [];
    // A subgraph's commit may be overtaken by the writes of other tasks.
    if (usage && ns === "") this.#storedCalls = this.#usage.calls;
    if (attempt) return { attempt, ...(this.#segment && { segment: this.#segment }), spans, ...usage };
    return spans.length > 0 ? { spans, ...usage } : undefined;
  }

  /** Adds the remaining spans to the pending writes with which a run fails or is interrupted. */
  appendTail(writes: readonly TaskWrites[], run: RunRecord, { status, outcome }: RunFinish): readonly TaskWrites[] {
    // A run that has refused an answer is still at its earlier pause.
    if (status === "interrupted" && outcome.error) return writes;
    const thrown = "The run stopped before the model had answered.";
    for (const [end, request] of this.#openCalls)
      end("interrupted", 0, 0, { observe: () => ({ ...request(), thrown }) });
    this.#openCalls.clear();
    // Only model calls are worth a write that the run would not otherwise make.
    const hasModelCalls = this.#spans.some(({ kind }) => kind === "model");
    const checkpointId = writes.find(({ ns }) => ns === "")?.checkpointId ?? (hasModelCalls && outcome.checkpointId);
    if (!checkpointId || (!hasModelCalls && isPolling(writes))) return writes;
    const atMs = this.#clock.wallMs();
    const tail: TimelineTail = {
      spans: [],
      ...this.drain(atMs),
      ...(this.#segment && { segment: this.#segment }),
      atMs,
      status,
      ...(outcome.error && { failure: failureMessageOf(outcome.error) }),
    };
    const taskId = timelineTailTaskId(run);
    // Writes of kind `error` are looked up by task ID, so no other reader sees this one.
    return [...writes, { ns: "", checkpointId, taskId, path: taskId, kind: "error", data: encodeValue(tail) }];
  }
}

/** Whether the run pauses for a retry other than its task's first. Polling must not add a write per attempt. */
function isPolling(writes: readonly TaskWrites[]): boolean {
  return raisedWaits({ writes }).some(({ wait, value }) => wait.retry && (value as { attempt: number }).attempt > 1);
}

/** Model calls beyond the limit share one span, so that the run's tokens and cost still add up. */
function addToOverflow(sum: TimelineSpan | undefined, span: TimelineSpan): TimelineSpan {
  if (!sum) return { ...span, name: "other model calls", outcome: "ok" };
  return {
    ...sum,
    durationMs: span.startMs + span.durationMs - sum.startMs,
    inputTokens: sum.inputTokens + span.inputTokens,
    outputTokens: sum.outputTokens + span.outputTokens,
    cost: (sum.cost ?? 0) + (span.cost ?? 0),
  };
}

function toStoredSpan(span: TimelineSpan, atMs: number, commitNs: string): StoredSpan {
  const {
    kind,
    name,
    startMs,
    durationMs,
    outcome,
    inputTokens,
    outputTokens,
    ns = "",
    graph,
    node,
    cost,
    callId,
    toolCallId,
  } = span;
  const timing = [kind, name.slice(0, maxNameLength), atMs - startMs, durationMs] as const;
  const details: StoredSpanDetails = {
    ...(ns !== commitNs && { ns }),
    ...(graph && { graph: graph.slice(0, maxNameLength) }),
    ...(node && { node: node.slice(0, maxNameLength) }),
    ...(cost ? { cost } : {}),
    ...(callId && { callId }),
    ...(toolCallId && toolCallId.length <= maxNameLength && { toolCallId }),
  };
  if (Object.keys(details).length > 0) return [...timing, outcome, inputTokens, outputTokens, details];
  return outcome === "ok" && kind !== "model" ? timing : [...timing, outcome, inputTokens, outputTokens];
}
