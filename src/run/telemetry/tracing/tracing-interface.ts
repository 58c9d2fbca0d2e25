/** The tracing interface that the core uses, with a no-op default. `otelSpans` implements it with OpenTelemetry. */
import type { AgentmaticError } from "../../../errors.ts";
import type { TraceContext } from "../../run-record.ts";
import type { Admitted } from "../../store/run-store-interface.ts";
import type { ContentRecorder } from "./content-recorder.ts";

export type SpanName =
  | "agentmatic.run.admit"
  | "agentmatic.graph.run"
  | "agentmatic.node.execute"
  | "agentmatic.task.execute"
  | "agentmatic.model.call"
  | "agentmatic.tool.call"
  | "agentmatic.checkpoint.write"
  | "agentmatic.cluster.dispatch";

export type Attributes = Readonly<Record<string, string | number | boolean | readonly string[]>>;

export interface Span {
  /** The context to propagate to child spans in other processes, or undefined if there is no trace. */
  readonly trace: TraceContext | undefined;
  /** False if the span is discarded, in which case callers can skip building attributes and child spans. */
  readonly recording: boolean;
  set(attributes: Attributes): void;
  /** Links this span to a span of another trace that it continues. */
  link(trace: TraceContext): void;
  /**
   * Records a value as a JSON attribute, if the content settings allow it.
   *
   * @param path The value's location, for matching redaction patterns.
   * @param whole If true, the value is recorded only at the `full` content level.
   * @param reshape Converts the value after redaction.
   */
  recordContent(
    attribute: string,
    value: () => unknown,
    path: readonly string[],
    whole?: boolean,
    reshape?: (redacted: unknown) => unknown,
  ): void;
  /** The public name of `recordContent`, which nodes reach through `ctx.callSpan`. */
  tell: Span["recordContent"];
  /** Marks the span as failed. The message may contain state, so it is recorded only if content is. */
  fail(error: AgentmaticError): void;
  end(): void;
  /** Runs `body` with this span as the active OpenTelemetry span. */
  around<T>(body: () => T): T;
}

/** Describes a run that is about to be admitted and has no ID yet. */
export interface AdmissionSpanRequest {
  readonly graph: string;
  readonly threadId: string;
  readonly trace: TraceContext | undefined;
  /** Returns true if the run or its thread may have a residency rule. */
  readonly mayHaveResidency: () => boolean;
}

export type Accepted = Pick<Admitted, "record">;
export type Admit<Result extends Accepted> = (trace: TraceContext | undefined) => Promise<Result>;

export interface Spans {
  /** Calls `admit` with the trace context to store in the run record, so that all attempts join one trace. */
  admit<Result extends Accepted>(request: AdmissionSpanRequest, admit: Admit<Result>): Promise<Result>;
  /** Serializes state, arguments and messages for spans. Undefined if content recording is off. */
  readonly content: ContentRecorder | undefined;
  /** The declared regions of the process's spans and log, whether or not content is recorded. */
  readonly regions?: readonly string[] | undefined;
  /** Starts a span under `parent`, or else under the active span. It records content only if `recorder` is given. */
  start(name: SpanName, attributes: Attributes, parent?: TraceContext, recorder?: ContentRecorder): Span;
}

export const noSpan: Span = {
  trace: undefined,
  recording: false,
  set() {},
  link() {},
  recordContent() {},
  tell() {},
  fail() {},
  end() {},
  around: (body) => body(),
};
export const noSpans: Spans = {
  content: undefined,
  admit: ({ trace }, admit) => admit(trace),
  start: () => noSpan,
};

// On globalThis because an application may load two copies of this package (sources and build) in one process.
// Change the suffix whenever `Spans` changes incompatibly, so that different releases do not call each other.
const key = Symbol.for("agentmatic.spans.v2");
const globals = globalThis as { [key]?: Spans };

/** Enables tracing for the graphs that run in this process. */
export function installSpans(spans: Spans): void {
  globals[key] = spans;
}

export function installedSpans(): Spans {
  return globals[key] ?? noSpans;
}
