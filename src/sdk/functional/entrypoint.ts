/** The functional API, which defines a graph as a plain function. Its names match LangGraph.js. */

import type { Command } from "../../engine/graph/command.ts";
import type { EntrypointFinal } from "../../engine/graph/nodes/entrypoint-result.ts";
import type {
  LogContext,
  NodeRunContext,
  PatchContext,
  ProgressContext,
  UsageContext,
} from "../../engine/graph/nodes/function-types.ts";
import type { NodeContext } from "../../engine/graph/nodes/node-context.ts";
import type { StandardSchema } from "../../engine/graph/standard-schema.ts";
import type { ChannelSpec } from "../../engine/graph/state/channels.ts";
import { invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { EventKind } from "../../run/events/run-event.ts";
import type { ZoneTable } from "../../run/residency/zones.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { RunOwnerOptions, SubmittedRun } from "../run-handle/submitted-run.ts";
import type { ClusterBinding } from "../state-graph/binding-types.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import type { HistoryOptions, InvokeConfig, SubmitOptions, ThreadConfig } from "../state-graph/config/invoke-config.ts";
import type { CheckpointConfig, StateSnapshot } from "../state-graph/results/state-snapshot.ts";
import type {
  StreamChunk,
  StreamData,
  StreamModes,
  TypedStreamConfig,
} from "../state-graph/results/stream-chunk-types.ts";
import { buildEntrypointPlan, type EntrypointFunction, type FunctionalOptions } from "./entrypoint-plan.ts";
import type { ListenerInput, ListenerOptions } from "./event-options.ts";
import { buildJobPlan, type JobOptions } from "./job-options.ts";
import type { IsUntyped, RunOf, SchemaInput, SchemaOutput, SignalSchemas, TypedWorkflowRun } from "./typed-workflow.ts";

/** Options for `entrypoint`. */
export interface EntrypointOptions extends FunctionalOptions {
  /**
   * Stores checkpoints. For a subgraph, `true` keeps the saved value across calls on a thread and `false` disables
   * checkpoints.
   *
   * A checkpointer alone has no recovery job: a killed run waits for the next call on its thread. `createApp` resumes it at startup.
   */
  checkpointer?: Saver | boolean;
  /** Runs on the workers of a cluster instead of in this process. The checkpointer defaults to its store. */
  cluster?: ClusterBinding;
  /** The region of this process. Without one, it cannot handle runs that have a residency rule. */
  region?: string;
  /** Maps zone names such as `eu` to regions. Defaults to `AGENTMATIC_ZONES` and the built-in zones. */
  zones?: ZoneTable;
  /** Replaces the clock, timers, IDs, randomness and logger. */
  ports?: Ports;
}

export type ValueOf<Returned> = Returned extends EntrypointFinal<infer Value, unknown> ? Value : Returned;
type EntrypointInput<Input> = Input | Command | null;
type EntrypointUpdate<Output> = Output | EntrypointFinal<Output, unknown> | Command | null;

/** A state snapshot whose `values` is the return value of the thread's last run. */
export type EntrypointSnapshot<Output> = Omit<StateSnapshot<ChannelSpec>, "values"> & {
  readonly values: Output | undefined;
};

type Overridden = "invoke" | "stream" | "start" | "getState" | "getStateHistory" | "updateState" | "submit" | "run";

/** A `CompiledGraph` whose input and output can be any serializable value. */
export interface EntrypointGraph<Input, Output>
  extends Omit<CompiledGraph, Overridden | "bindToApp" | "residencyOf" | "cancel"> {
  /**
   * Resolves with the function's return value, or with `{ __interrupt__ }` if the run is interrupted. See
   * `isInterrupted`.
   */
  invoke(input: EntrypointInput<Input>, config?: InvokeConfig | NodeContext): Promise<Output>;
  /**
   * Runs the function and yields its events: by default, the result of each task and then the function's own. Leaving the loop
   * early does not cancel the run; abort `signal` for that. See {@link CompiledGraph.stream} for the modes and errors.
   *
   * @example
   * ```ts
   * for await (const update of app.graphs.invoice.stream({ file }, { threadId: "t1" })) console.log(update);
   * ```
   */
  stream<const Mode extends StreamModes = "updates", const Subgraphs extends boolean = false>(
    input: EntrypointInput<Input>,
    config?: TypedStreamConfig<Mode, Subgraphs>,
  ): AsyncGenerator<StreamChunk<StreamData<Record<never, never>, Output, unknown>, Mode, Subgraphs>, void>;
  /** Starts a run and returns a handle to its raw events and result. For a background run, use `submit`. */
  start(input: EntrypointInput<Input>, config: InvokeConfig, events: readonly EventKind[]): Promise<RunHandle>;
  /**
   * Returns the thread's latest state or the state at `checkpointId`, or `undefined` if there is no such checkpoint. Its `values` is
   * the return value of the thread's last run, and its `tasks` show what a paused run waits for.
   *
   * @throws `InvalidArgument` without a store or thread ID; `ResidencyViolation` if this process is outside the thread's regions.
   */
  getState(config: ThreadConfig, options?: { subgraphs?: boolean }): Promise<EntrypointSnapshot<Output> | undefined>;
  /** Yields the thread's checkpoints, newest first. It throws the same errors as `getState`. */
  getStateHistory(config: ThreadConfig, options?: HistoryOptions): AsyncGenerator<EntrypointSnapshot<Output>, void>;
  /** Updates the thread as if the function had returned `value`. */
  updateState(config: ThreadConfig, value: EntrypointUpdate<Output>, asNode?: string): Promise<CheckpointConfig>;
}

/** What `entrypoint` returns, and `workflow` without `signals` or `progress` schemas. */
export interface Workflow<Input, Output> extends EntrypointGraph<Input, Output> {
  /** Starts a run in the background, and resolves with its handle once it is stored. See {@link CompiledGraph.submit}. */
  submit<Progress = unknown>(input: Input, options?: SubmitOptions): Promise<SubmittedRun<Output, Progress>>;
  /** Returns the handle of a run that any process has submitted. See {@link CompiledGraph.run}. */
  run<Progress = unknown>(id: string, options?: RunOwnerOptions): SubmittedRun<Output, Progress>;
}

/** What `workflow` returns if it has `signals` or `progress` schemas. It can be used as a `Workflow`. */
export interface TypedWorkflow<Input, Output, Signals = SignalSchemas, Progress = StandardSchema>
  extends EntrypointGraph<Input, Output> {
  // The generic overloads match those of `Workflow`. `ReturnType` reads the last one, and ignores the default of a type parameter.
  /** Starts a run in the background, and resolves with its handle once it is stored. See {@link CompiledGraph.submit}. */
  submit<Reported = SchemaOutput<Progress>>(
    input: Input,
    options?: SubmitOptions,
  ): Promise<RunOf<Output, Signals, Reported>>;
  submit(input: Input, options?: SubmitOptions): Promise<TypedWorkflowRun<Output, Signals, Progress>>;
  /** Returns the handle of a run that any process has submitted. See {@link CompiledGraph.run}. */
  run<Reported = SchemaOutput<Progress>>(id: string, options?: RunOwnerOptions): RunOf<Output, Signals, Reported>;
  run(id: string, options?: RunOwnerOptions): TypedWorkflowRun<Output, Signals, Progress>;
}

/** What a workflow with a `key` has besides. */
export interface KeyedWorkflow {
  /**
   * Cancels the unfinished runs of a key and the successors that they submit, and resolves with their IDs, oldest first.
   * Inside a run, `tenant` defaults to that run's.
   *
   * @example
   * ```ts
   * await app.graphs.sync.cancel({ key: "acme" });
   * ```
   */
  cancel(options: { readonly key: string; readonly tenant?: string }): Promise<string[]>;
}

/** `Key` is the result of the workflow's key function, or `never` without one. */
export type WorkflowOf<Input, Output, Signals, Progress, Key = never> = (IsUntyped<Signals, Progress> extends true
  ? Workflow<Input, Output>
  : TypedWorkflow<Input, Output, Signals, Progress>) &
  ([Key] extends [never] ? unknown : KeyedWorkflow);

/** The type of the `entrypoint` function. It takes the options of a job too. */
export interface Entrypoint {
  // The type parameters must equal those of `workflow`, or a program could not call `(named ? workflow : entrypoint)(…)`.
  <
    Input,
    Returned,
    Schema extends StandardSchema = StandardSchema,
    Signals extends SignalSchemas = SignalSchemas,
    Progress extends StandardSchema = StandardSchema,
    Key extends string = never,
    Start = never,
    Starts extends readonly unknown[] = [],
    Cancel = never,
    Cancels extends readonly unknown[] = [],
  >(
    nameOrOptions:
      | string
      | (EntrypointOptions &
          JobOptions<NoInfer<ListenerInput<Start, Starts, Input>>, Schema, Signals, Progress, Key> &
          ListenerOptions<Start, Starts, Cancel, Cancels>),
    run: (
      input: SchemaOutput<Schema, ListenerInput<Start, Starts, Input>>,
      context: NodeRunContext & ProgressContext & PatchContext & LogContext & UsageContext,
    ) => Returned | Promise<Returned>,
  ): WorkflowOf<SchemaInput<Schema, ListenerInput<Start, Starts, Input>>, ValueOf<Returned>, Signals, Progress, Key>;
  /** Returns `value` to the caller and saves `save` as `ctx.previous` for the thread's next run. */
  final<Value = undefined, Save = undefined>(result: { value?: Value; save?: Save }): EntrypointFinal<Value, Save>;
}

function createEntrypoint(nameOrOptions: string | EntrypointOptions, run: EntrypointFunction): CompiledGraph {
  const options = typeof nameOrOptions === "string" ? { name: nameOrOptions } : nameOrOptions;
  if (typeof options !== "object" || options === null)
    throw invalid("entrypoint", "the first argument must be a name, or an options object with a name");
  const { checkpointer, cluster, region, zones, ports, ...planOptions } = options;
  const plan = buildJobPlan(planOptions, (others) => buildEntrypointPlan(others, run));
  const ownZones = zones ?? cluster?.zones ?? {};
  return new CompiledGraph(Object.keys(ownZones).length > 0 ? { ...plan, zones: ownZones } : plan, {
    ...(checkpointer === undefined ? {} : { checkpointer }),
    ...(cluster ? { cluster } : {}),
    ...(region === undefined ? {} : { region }),
    ...(zones ? { zones } : {}),
    ...(ports ? { ports } : {}),
  });
}

/**
 * Creates a graph from a function. After a crash or an interrupt the function restarts, but completed `task` and
 * `ctx.task` calls return their stored results. The return value is also saved as `ctx.previous` for the thread's next
 * run; return `entrypoint.final({ value, save })` to save something else.
 *
 * @throws `InvalidArgument` if an option is invalid.
 * @example
 * ```ts
 * const double = entrypoint({ name: "double" }, (n: number, ctx) => ctx.task("multiply", () => n * 2));
 * const app = createApp({ graphs: { double } });
 * await app.start();
 * await app.graphs.double.invoke(21, { threadId: "t1" }); // 42
 * ```
 */
export const entrypoint: Entrypoint = Object.assign(createEntrypoint as unknown as Entrypoint, {
  final<Value = undefined, Save = undefined>({
    value,
    save,
  }: {
    value?: Value;
    save?: Save;
  }): EntrypointFinal<Value, Save> {
    return { value: value as Value, save: save as Save, __lg_type: "__pregel_final" };
  },
});
