/**
 * The types that follow from a workflow's `input`, `signals` and `progress` schemas. A schema that is absent has the
 * widest type, and leaves its part with the type that it has in any workflow.
 */

import type { CallIdOptions } from "../../engine/graph/nodes/node-context.ts";
import type { StandardSchema } from "../../engine/graph/standard-schema.ts";
import type { SignalOptions, SignalReceipt } from "../../run/request/signal-request.ts";
import type { SubmittedRun } from "../run-handle/submitted-run.ts";
import type { WorkflowContext } from "./entrypoint-plan.ts";

export type SignalSchemas = Readonly<Record<string, StandardSchema>>;

/** What a sender passes to the schema, or `Otherwise` if there is none. */
export type SchemaInput<Schema, Otherwise = unknown> = StandardSchema extends Schema
  ? Otherwise
  : Schema extends StandardSchema<infer Input, unknown>
    ? Input
    : unknown;

/** What the schema returns, or `Otherwise` if there is none. */
export type SchemaOutput<Schema, Otherwise = unknown> = StandardSchema extends Schema
  ? Otherwise
  : Schema extends StandardSchema<unknown, infer Output>
    ? Output
    : unknown;

export type IsUntyped<Signals, Progress> = [string, StandardSchema] extends [keyof Signals, Progress] ? true : false;

/** The `ctx` of a workflow with these `signals` and `progress` schemas. `Input` is what its callers pass. */
export type TypedWorkflowContext<Input, Signals = SignalSchemas, Progress = StandardSchema> =
  IsUntyped<Signals, Progress> extends true
    ? WorkflowContext<Input>
    : Omit<WorkflowContext<Input>, "progress" | "waitForSignal"> &
        DeclaredProgress<Progress> &
        (string extends keyof Signals ? Pick<WorkflowContext, "waitForSignal"> : DeclaredSignalWaits<Signals>);

interface DeclaredProgress<Progress> {
  /** Reports how far the run has got. Throws `InvalidArgument` if the `progress` schema rejects the value. */
  progress(value: SchemaInput<Progress>): void;
}

interface DeclaredSignalWaits<Signals> {
  /** Waits for a declared signal, and returns its schema's output. Returns undefined if `timeoutMs` passes first. */
  waitForSignal<Name extends keyof Signals & string>(
    name: Name,
    options?: CallIdOptions & { readonly timeoutMs?: undefined },
  ): Promise<SchemaOutput<Signals[Name]>>;
  waitForSignal<Name extends keyof Signals & string>(
    name: Name,
    options: CallIdOptions & { readonly timeoutMs?: number | undefined },
  ): Promise<SchemaOutput<Signals[Name]> | undefined>;
}

/** The handle of a run of a workflow with these `signals` and `progress` schemas. */
export type TypedWorkflowRun<Output, Signals = SignalSchemas, Progress = StandardSchema> = RunOf<
  Output,
  Signals,
  SchemaOutput<Progress>
>;

/** Like `TypedWorkflowRun`, with the type of the progress instead of its schema. */
export type RunOf<Output, Signals, Reported> = string extends keyof Signals
  ? SubmittedRun<Output, Reported>
  : RunWithSignals<Output, Signals, Reported>;

/** A handle whose `signal` takes only the declared signals. */
export interface RunWithSignals<Output, Signals, Progress> extends Omit<SubmittedRun<Output, Progress>, "signal"> {
  /** See `SubmittedRun.signal`. It also throws `InvalidArgument` for an undeclared name or an invalid payload. */
  signal<Name extends keyof Signals & string>(
    name: Name,
    ...rest: SignalArguments<SchemaInput<Signals[Name]>>
  ): Promise<SignalReceipt>;
}

/** A signal without a payload carries null. */
type SignalArguments<Payload> = null extends Payload
  ? [payload?: Payload, options?: Pick<SignalOptions, "idempotencyKey">]
  : [payload: Payload, options?: Pick<SignalOptions, "idempotencyKey">];
