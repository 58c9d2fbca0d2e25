/** Durable calls inside a task: `ctx.task`. Each one's result is stored, and not computed again when the task is. */
import { decodeValue, encodeValue } from "../checkpoint/codec.ts";
import type { TaskWrites } from "../checkpoint/saver.ts";
import { AgentmaticError, errorValue } from "../errors.ts";
import type { CallOptions } from "../graph/call.ts";
import { asyncContext, isGraphInterrupt } from "../graph/context.ts";
import type { TraceContext } from "../run/record.ts";
import { type CallFailure, decodeFailure, encodeFailure, noteFailure, takeBackFailures } from "./caught.ts";
import { type ContextTask, type DurableCalls, TaskContext } from "./context.ts";
import { undoneWrite } from "./done.ts";
import type { Tries } from "./failures.ts";
import { Outside } from "./outside.ts";
import { underPolicies } from "./policies.ts";
import { eventOf, followed } from "./report.ts";
import type { Place, RunScope } from "./scope.ts";
import { tryIsOver } from "./stop.ts";
import { fromCall, passes } from "./task.ts";

export interface CallsOptions {
  readonly scope: RunScope;
  readonly place: Place;
  readonly task: ContextTask;
  readonly results: CallResults;
  readonly tries: Tries;
  readonly trace: TraceContext | undefined;
}

/** Calls of one task; more than this is a loop. */
const callsMax = 10_000;

interface StoredCall {
  readonly name: string;
  readonly result: unknown;
}

/** What the calls of a superstep have come to: in earlier attempts and runs, and in this one's earlier tries. */
export class CallResults {
  readonly #stored: ReadonlyMap<string, TaskWrites>;
  #made: Map<string, () => StoredCall> | undefined;
  /** Undefined for a failure that was taken back. */
  #failed: Map<string, CallFailure | undefined> | undefined;

  constructor(stored: ReadonlyMap<string, TaskWrites>) {
    this.#stored = stored;
  }

  find(id: string): StoredCall | undefined {
    const made = this.#made?.get(id);
    if (made) return made();
    const stored = this.#stored.get(id);
    return stored && (decodeValue(stored.data) as StoredCall);
  }

  keep(id: string, read: () => StoredCall): void {
    this.#made ??= new Map();
    this.#made.set(id, read);
  }

  findFailure(id: string): CallFailure | undefined {
    if (this.#failed?.has(id)) return this.#failed.get(id);
    const stored = this.#stored.get(id + failedMark);
    return stored && decodeFailure(stored.data);
  }

  keepFailure(id: string, failure: CallFailure | undefined): void {
    this.#failed ??= new Map();
    this.#failed.set(id, failure);
  }
}

/** Behind a call's id: a version that knows no stored failures must not take one for a result. */
const failedMark = "~failed";

/** Those of tasks in one place. */
export function durableCalls(options: Pick<CallsOptions, "scope" | "place" | "results" | "tries">): DurableCalls {
  return {
    failures: (id) => options.tries.of(id),
    countFailure: (task) => countFailure(options, task),
    isOver: () => false,
    call: ({ task, trace }, context, index, given, args, work) =>
      new Call({ ...options, task, trace }, context, index, given, args).run(work),
  };
}

/** Graphs that had finished in the try that failed are asked again in the next one. */
export async function countFailure(
  { scope, place, tries }: Pick<CallsOptions, "scope" | "place" | "tries">,
  { id, path }: Pick<ContextTask, "id" | "path">,
): Promise<void> {
  const { ns, checkpointId } = place;
  const count = tries.failed({ ns, checkpointId, taskId: id, path });
  if (scope.journal.keeps && count.length > 0) await save(scope, count);
}

async function save({ journal, stop }: RunScope, writes: readonly TaskWrites[]): Promise<void> {
  try {
    await journal.save(writes);
  } catch (thrown) {
    // The store's word ends the attempt, whatever the caller would make of it.
    if (thrown instanceof Outside) stop.root.stop(thrown);
    throw thrown;
  }
}

class Call {
  readonly #options: CallsOptions;
  readonly #given: CallOptions;
  readonly #args: readonly unknown[];
  readonly #around: TaskContext;
  readonly #index: number;
  readonly #id: string;
  readonly #told: boolean;

  constructor(options: CallsOptions, around: TaskContext, index: number, given: CallOptions, args: readonly unknown[]) {
    this.#options = options;
    this.#around = around;
    this.#index = index;
    this.#given = given;
    this.#args = args;
    this.#id = `${around.taskId}/${index}`;
    this.#told = followed(options.scope, options.place);
  }

  async run(work: () => unknown): Promise<unknown> {
    const { scope, results } = this.#options;
    const { name } = this.#given;
    if (this.#index >= callsMax) {
      throw new AgentmaticError("ResourceExhausted", `task "${name}": over ${callsMax} calls`);
    }
    const before = results.find(this.#id);
    if (before) return this.#again(before);
    const failure = results.findFailure(this.#id);
    if (failure) return await this.#failAgain(failure);
    const flow = scope.flow();
    if (flow) await this.#waitFor(flow);
    const check = scope.check();
    if (check) await check;
    scope.stop.check();
    this.#tell({ input: this.#args, interrupts: [] });
    try {
      const result = await this.#perform(work);
      this.#tell({ result: { [returned]: result }, interrupts: [], error: null });
      return result;
    } catch (thrown) {
      const asked = isGraphInterrupt(thrown) ? thrown.interrupts.map(({ id, value }) => ({ id, value })) : undefined;
      const error = asked ? null : errorValue(AgentmaticError.from(thrown));
      this.#tell({ result: {}, interrupts: asked ?? [], error });
      if (!passes(thrown) && !scope.stop.stopped && !this.#around.isAbandoned) {
        await Promise.all([this.#countFailure(), this.#keepFailure(thrown)]);
      }
      throw asked ? thrown : fromCall(thrown, name);
    }
  }

  /** For followers, as a graph does between its supersteps: a function of many calls has only one. */
  async #waitFor(flow: Promise<void>): Promise<void> {
    const { stop } = this.#options.scope;
    const waiting = { reject: undefined };
    this.#around.excuse(flow);
    await stop.race(waiting, flow).finally(() => stop.leave(waiting));
    if (this.#around.isAbandoned) throw tryIsOver();
  }

  async #keepFailure(thrown: unknown): Promise<void> {
    const { scope, results } = this.#options;
    const { promise: kept, resolve } = Promise.withResolvers<void>();
    // What fails because its caller's time is over says nothing of the call.
    if (this.#around.signal.aborted) return;
    if (!noteFailure(this.#around, thrown, () => kept.then(() => this.#takeBack()))) return;
    const failure = { name: this.#given.name, thrown };
    results.keepFailure(this.#id, failure);
    if (!scope.journal.keeps) return resolve();
    await save(scope, [{ ...this.#place(failedMark), kind: "done", data: encodeFailure(failure) }]).finally(resolve);
  }

  async #takeBack(): Promise<void> {
    const { scope, results } = this.#options;
    results.keepFailure(this.#id, undefined);
    if (scope.journal.keeps && !scope.stop.stopped) await save(scope, [undoneWrite(this.#place(failedMark))]);
  }

  async #failAgain({ name, thrown }: CallFailure): Promise<never> {
    this.#checkName(name);
    // Calls that are begun side by side with this one do not follow its failure.
    await undefined;
    noteFailure(this.#around, thrown, () => this.#takeBack());
    throw fromCall(thrown, name);
  }

  async #perform(work: () => unknown): Promise<unknown> {
    const { scope, place, results } = this.#options;
    const { name } = this.#given;
    const around = this.#around;
    const { answered } = around;
    let tried: TaskContext | undefined;
    const result = await underPolicies(
      {
        scope,
        plan: place.plan,
        node: name,
        input: () => this.#args,
        around,
        own: () => around.answered > answered,
      },
      this.#given.policies,
      async (attempt, timed) => {
        if (tried) {
          await tried.abandon();
          await this.#countFailure();
        }
        const context = this.#context(attempt);
        tried = context;
        if (timed) context.during(timed);
        const async = asyncContext();
        try {
          return await (async ? async.run(context, work) : work());
        } catch (thrown) {
          if (!passes(thrown)) await takeBackFailures(context, thrown);
          throw thrown;
        }
      },
    );
    scope.stop.check();
    // One that a timeout had left to itself, and another try has made again: whoever comes first counts.
    const first = results.find(this.#id);
    if (first) return first.result;
    const call: StoredCall = { name, result };
    if (scope.journal.keeps) await this.#save(call);
    else results.keep(this.#id, () => call);
    this.#tellUpdate(result, false);
    return result;
  }

  async #save(call: StoredCall): Promise<void> {
    const { results } = this.#options;
    const data = encodeValue(call, `task "${call.name}"`);
    results.keep(this.#id, () => decodeValue(data) as StoredCall);
    await save(this.#options.scope, [{ ...this.#place(), kind: "done", data }]);
  }

  #countFailure(): Promise<void> {
    return countFailure(this.#options, { id: this.#id, path: this.#place().path });
  }

  #place(mark = ""): Omit<TaskWrites, "kind" | "data"> {
    const { place, task } = this.#options;
    const path = `${task.path}/${String(this.#index).padStart(5, "0")}`;
    return { ns: place.ns, checkpointId: place.checkpointId, taskId: this.#id + mark, path };
  }

  #context(retryAttempt: number): TaskContext {
    const { scope, place, task, trace, results, tries } = this.#options;
    const around = this.#around;
    // A graph that an earlier try has called may have left something behind.
    const here = around.retryAttempt === 1 ? place : { ...place, fresh: false };
    const { name } = this.#given;
    const context = new TaskContext({
      scope,
      place: here,
      task: {
        id: this.#id,
        node: { name },
        path: task.path,
        ...(task.index === undefined ? {} : { index: task.index }),
      },
      within: { node: task.node.name, position: around.positionOf(this.#index), context: around },
      retryAttempt,
      trace,
      calls: durableCalls({ scope, place: here, results, tries }),
      previous: around.previous,
    });
    context.input = around.input;
    return context;
  }

  #again({ name, result }: StoredCall): unknown {
    this.#checkName(name);
    this.#tellUpdate(result, true);
    return result;
  }

  /** Calls are told apart by their order: another name at this place means that the task did not go the way it went. */
  #checkName(storedName: string): void {
    const { name } = this.#given;
    if (storedName === name) return;
    const text = `its call "${name}" was "${storedName}" when it ran before; calls must come in the same order each time`;
    throw new AgentmaticError("FailedPrecondition", text);
  }

  #tell(what: object): void {
    const { scope, place } = this.#options;
    if (!this.#told || !scope.wants("tasks")) return;
    const { name } = this.#given;
    const data = { id: this.#id, name, step: place.step, ...what };
    scope.emit(eventOf(scope, place.ns, "tasks", { node: name, taskId: this.#id, data }));
  }

  #tellUpdate(result: unknown, cached: boolean): void {
    const { scope, place } = this.#options;
    if (!this.#told || !scope.wants("updates")) return;
    const data = cached ? { result, cached } : { result };
    scope.emit(eventOf(scope, place.ns, "updates", { node: this.#given.name, taskId: this.#id, data }));
  }
}

/** The key of a call's result where it is told of, as in LangGraph.js. */
const returned = "__return__";
