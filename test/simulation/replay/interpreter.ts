/** Executes a program's steps. A `Host` makes the calls, either durably or as plain functions. */
import { isGraphInterrupt } from "../../../src/mod.ts";
import { describePlannedError, plannedError, plannedMessage } from "./planned-errors.ts";
import {
  type Arguments,
  type Block,
  type Child,
  contains,
  type Guard,
  type Join,
  type Pause,
  type Race,
  type Shared,
  type Step,
  type Subgraph,
  type Task,
  type Try,
} from "./program.ts";

/** A position in the execution. It is plain data, so it can be the input of a child run. */
export interface Scope {
  /** The indexes of the enclosing loops, such as `.0.2`. */
  readonly iteration: string;
  /** `iteration` up to the innermost concurrent loop. */
  readonly branch: string;
  /** Whether an enclosing task or node may fail, and so discard its completed subgraphs. */
  readonly mayFail: boolean;
  /** Whether this is inside such a subgraph, or inside such a child, whose replacement also has new idempotency keys. */
  readonly restarts: "subgraph" | "child" | undefined;
  /** Set if an earlier step swallowed a pause, so that this execution must do no more work here. */
  readonly followsPause?: true;
  /** Set in a `catch` block that rethrows a pause. The reference never runs that block. */
  readonly isPauseCleanup?: true;
}

/** One logical call: a step in one iteration of its loops. */
export interface Call<Of extends Step = Step> {
  readonly step: Of;
  /** Unique within the program, such as `s3.0.2`. */
  readonly id: string;
  readonly scope: Scope;
}

export interface Host {
  task(call: Call<Task>, args: readonly string[], run: () => Promise<unknown>): Promise<unknown>;
  subgraph(call: Call<Subgraph>, input: string, run: (host: Host) => Promise<unknown>): Promise<unknown>;
  /** Runs the child's body in the given scope. */
  child(call: Call<Child>, scope: Scope): Promise<unknown>;
  question(call: Call<Pause>): unknown;
  signal(call: Call<Pause>, name: string): Promise<unknown>;
  sleep(call: Call<Pause>): Promise<unknown>;
  io(): Promise<void>;
  /** Ends a task's function. It may throw a transient error. */
  finishTask(call: Call<Task>): void;
  /** Reports the value that the program is about to use. */
  onResult(call: Call, value: unknown): void;
  onCaught(call: Call<Try>, error: Error): void;
}

/** The value of a step that caught a pause. No such value may leave the execution that produced it. */
const swallowedPause = "swallowed a pause";

/** The signal that the loser of a race waits for. */
export const unsentSignal = "unsent";

export function hasSwallowedPause(value: unknown): boolean {
  return Array.isArray(value) ? value.some(hasSwallowedPause) : value === swallowedPause;
}

export function answerTo(question: unknown): string {
  return `answer to ${question}`;
}

/** Appears in the task's result, and so shows which write stores it. */
export function resultMarker(callId: string): string {
  return `<${callId}>`;
}

export function rootScope(mayFail: boolean): Scope {
  return { iteration: "", branch: "", mayFail, restarts: undefined };
}

export async function runBlock(block: Block, scope: Scope, host: Host): Promise<unknown[]> {
  const values: unknown[] = [];
  for (const step of block) {
    const call = callOf(step, after(values, scope));
    const value = (await startStep(call, host)) ?? null;
    if (step.kind !== "try" && "site" in step) host.onResult(call, value);
    values.push(value);
  }
  return values;
}

function callOf<Of extends Step>(step: Of, scope: Scope): Call<Of> {
  return { step, id: "site" in step ? `s${step.site}${scope.iteration}` : "", scope };
}

function after(values: readonly unknown[], scope: Scope): Scope {
  return hasSwallowedPause(values) ? { ...scope, followsPause: true } : scope;
}

/** Not async, so that a program takes about as many microtasks between calls as handwritten code would. */
function startStep(call: Call, host: Host): unknown {
  const { step, id, scope } = call;
  switch (step.kind) {
    case "io":
      return host.io();
    case "throw":
      throw plannedError(step.errorClass, id);
    case "question":
      return host.question({ ...call, step });
    case "signal":
      return host.signal({ ...call, step }, `s${step.site}${scope.branch}`);
    case "sleep":
      return host.sleep({ ...call, step });
    case "task":
      return host.task({ ...call, step }, argumentsOf(step.args, id), () => runTask({ ...call, step }, host));
    case "subgraph": {
      const [input = ""] = argumentsOf(step.args, id);
      const inner = { ...scope, restarts: scope.restarts ?? (scope.mayFail ? "subgraph" : undefined) } as const;
      const run = (innerHost: Host) => runBlock(step.body, inner, innerHost);
      return host.subgraph({ ...call, step }, input, run).catch(unwrap);
    }
    case "child":
      return host.child({ ...call, step }, scope.mayFail ? { ...scope, restarts: "child" } : scope).catch(unwrap);
    case "try":
      return runTry({ ...call, step }, host);
    case "guard":
      return runGuard(step, scope, host);
    case "race":
      return runRace(step, scope, host);
    case "shared":
      return runShared(step, scope, host);
    case "branches":
      return join(
        step.join,
        step.branches.map((branch) => runBlock(branch, scope, host)),
      );
    case "loop": {
      const iterations = Array.from({ length: step.count }, (_, index) => `${scope.iteration}.${index}`);
      if (step.join === "sequential") return runInTurn(step.body, iterations, scope, host);
      return join(
        step.join,
        iterations.map((iteration) => runBlock(step.body, { ...scope, iteration, branch: iteration }, host)),
      );
    }
  }
}

function argumentsOf(args: Arguments, callId: string): readonly string[] {
  return { distinct: [callId], equal: ["same"], none: [] }[args];
}

async function runTask(call: Call<Task>, host: Host): Promise<unknown> {
  const { body, isSlow, retriedBy } = call.step;
  const mayFail = call.scope.mayFail || retriedBy !== undefined || contains(body, "throw");
  const values = body.length > 0 ? await runBlock(body, { ...call.scope, mayFail }, host) : [];
  if (isSlow) await host.io();
  host.finishTask(call);
  return [resultMarker(call.id), ...values];
}

async function runInTurn(body: Block, iterations: readonly string[], scope: Scope, host: Host): Promise<unknown> {
  const values: unknown[] = [];
  for (const iteration of iterations) values.push(await runBlock(body, { ...after(values, scope), iteration }, host));
  return values;
}

async function runTry(call: Call<Try>, host: Host): Promise<unknown> {
  const { step, scope } = call;
  try {
    return await runBlock(step.body, scope, host);
  } catch (thrown) {
    if (!isCaught(thrown, step.swallowsPauses)) throw thrown;
    if (!isGraphInterrupt(thrown)) host.onCaught(call, thrown as Error);
    const caught = describeCaught(thrown);
    return [caught, await runBlock(step.handler, after([caught], scope), host)];
  }
}

async function runGuard({ clause, body, cleanup }: Guard, scope: Scope, host: Host): Promise<unknown> {
  try {
    return await runBlock(body, scope, host);
  } catch (thrown) {
    if (clause === "catch" && isGraphInterrupt(thrown))
      await runBlock(cleanup, { ...scope, isPauseCleanup: true }, host);
    throw thrown;
  } finally {
    if (clause === "finally") await runBlock(cleanup, scope, host);
  }
}

function runRace({ site, method, winner, isLoserFirst, isWrapped }: Race, scope: Scope, host: Host): Promise<unknown> {
  const win = () => startStep(callOf(winner, scope), host);
  const lose = () => host.signal(callOf({ kind: "signal", site }, scope), unsentSignal);
  const starts = isLoserFirst ? [lose, win] : [win, lose];
  const rivals = starts.map(isWrapped ? async (start) => await start() : (start) => start());
  if (method === "race") return Promise.race(rivals);
  return Promise.any(rivals).catch(({ errors }: AggregateError) => Promise.reject(errors[0]));
}

function runShared({ memoized, users }: Shared, scope: Scope, host: Host): Promise<unknown> {
  let shared: unknown;
  const use = async (call: Call<Task>) => {
    shared ??= startStep(callOf(memoized, scope), host);
    return [await shared, await runTask(call, host)];
  };
  const calls = users.map((user) => callOf(user, scope));
  return Promise.all(calls.map((call) => host.task(call, argumentsOf(call.step.args, call.id), () => use(call))));
}

async function join(kind: Join, branches: readonly Promise<unknown>[]): Promise<unknown> {
  if (kind === "all") return await Promise.all(branches);
  const results = await Promise.allSettled(branches);
  const reasons = results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  const uncaught = reasons.filter((reason) => !isCaught(reason, kind === "settled-swallowing"));
  if (uncaught.length > 0) throw uncaught.find((reason) => !isGraphInterrupt(reason)) ?? uncaught[0];
  return results.map((result) => (result.status === "fulfilled" ? result.value : describeCaught(result.reason)));
}

/** Programs pass on the engine's own errors, and the transient ones that are meant for a retry policy. */
function isCaught(thrown: unknown, swallowsPauses: boolean): boolean {
  return isGraphInterrupt(thrown) ? swallowsPauses : plannedMessage(thrown) !== undefined;
}

function describeCaught(thrown: unknown): string {
  return isGraphInterrupt(thrown) ? swallowedPause : describePlannedError(thrown as Error);
}

/** The engine wraps the exception of a subgraph or child, so only the message is comparable with the reference. */
function unwrap(thrown: unknown): never {
  const message = plannedMessage(thrown);
  throw message ? new Error(message, { cause: thrown }) : thrown;
}
