/** Wraps every operation of the runs API at once, so that no wrapper has its own list of methods. */
import { AgentmaticError } from "../../errors.ts";
import {
  type IdField,
  type Operation,
  type OperationName,
  operations,
  type ResultKind,
  type Results,
} from "./operations.ts";
import type {
  JoinFrame,
  JoinOptions,
  NewRunOptions,
  RunResult,
  RunsApi,
  RunView,
  ScheduleRequest,
} from "./runs-api.ts";

/** The arguments of any operation as one object. The service has not validated them yet. */
export interface CallRequest extends NewRunOptions, JoinOptions, Readonly<Partial<Record<IdField, string>>> {
  readonly run?: ScheduleRequest["run"];
  readonly tenant?: string | undefined;
  /** The tenant to which the server confines the caller. A remote service receives it in a header, and enforces it. */
  readonly confinedTo?: string | undefined;
  readonly [field: string]: unknown;
}

export interface Call {
  readonly name: OperationName;
  readonly operation: Operation;
  readonly request: CallRequest;
  readonly signal: AbortSignal | undefined;
}

export interface CallHandlers {
  unary(call: Call): Promise<unknown>;
  stream(call: Call): AsyncIterable<JoinFrame>;
}

export type ResultMapper<Kind extends ResultKind> = (
  value: Results[Kind],
  request: CallRequest,
) => Results[Kind] | Promise<Results[Kind]>;

/** For each kind of result, how to change it, or `keep`. */
export type ResultMappers = { readonly [Kind in ResultKind]: ResultMapper<Kind> | "keep" };

export interface Middleware {
  /** Returns the request to pass on, or throws to reject the call. */
  request?(call: Call): CallRequest | Promise<CallRequest>;
  readonly results?: Partial<ResultMappers>;
  /** Returns the error to throw in place of the wrapped API's. `call` is the one that was passed on. */
  error?(thrown: unknown, call: Call): unknown;
}

/** Returns `runs` with changed requests, results and errors. */
export function withMiddleware(runs: Partial<RunsApi>, middleware: Middleware): Required<RunsApi> {
  const { request, results = {}, error = (thrown) => thrown } = middleware;
  const mapResult = <Value>(value: Value, call: Call) => {
    const map = results[call.operation.returns];
    return typeof map === "function" ? (map(value as never, call.request) as Value | Promise<Value>) : value;
  };
  return interceptCalls({
    async unary(received) {
      const call = request ? { ...received, request: await request(received) } : received;
      try {
        return await mapResult(await forward(runs, call), received);
      } catch (thrown) {
        throw error(thrown, call);
      }
    },
    async *stream(received) {
      const call = request ? { ...received, request: await request(received) } : received;
      try {
        for await (const frame of forwardStream(runs, call)) yield mapResult(frame, received);
      } catch (thrown) {
        throw error(thrown, call);
      }
    },
  });
}

/** Builds a runs API that passes every call to `handlers`, for wrappers that choose a target or repeat calls. */
export function interceptCalls(handlers: CallHandlers): Required<RunsApi> {
  const methods = (Object.keys(operations) as OperationName[]).map((name) => [
    name,
    operations[name].returns === "frame"
      ? (...args: unknown[]) => handlers.stream(toCall(name, args))
      : async (...args: unknown[]) => await handlers.unary(toCall(name, args)),
  ]);
  return Object.fromEntries(methods);
}

/** Makes a call on `target`, with `extra` after its own arguments. Throws `Unsupported` if a custom API lacks the method. */
export async function forward(target: Partial<RunsApi>, call: Call, ...extra: unknown[]): Promise<unknown> {
  return await invoke(target, call, extra);
}

export function forwardStream(target: Partial<RunsApi>, call: Call): AsyncIterable<JoinFrame> {
  return invoke(target, call, []) as AsyncIterable<JoinFrame>;
}

/** Returns the options of the run that a call starts or schedules, if it does. */
export function runOptionsOf({ operation: { content }, request }: Call): NewRunOptions | undefined {
  if (content === "schedule") return request.run;
  return content === "run" ? request : undefined;
}

/** Returns the ID that selects a call's residency zone. */
export function targetIdOf({ operation, request }: Call): string | undefined {
  return operation.ids.map((field) => request[field]).find((id) => id !== undefined);
}

/** Applies `map` to every run in any result. */
export function mapRunViews(
  map: (run: RunView) => RunView,
): Pick<ResultMappers, "run" | "result" | "frame" | "runList" | "runMatches" | "children"> {
  const result = <Ended extends RunResult>(ended: Ended): Ended => ({ ...ended, run: map(ended.run) });
  const page = (found: Results["runList"]) => ({ ...found, runs: found.runs.map(map) });
  return {
    run: map,
    result,
    frame: (frame) => (frame.type === "end" ? result(frame) : frame),
    runList: page,
    runMatches: page,
    children: (found) => ({
      ...found,
      children: found.children.map((child) => ({ ...child, run: child.run && map(child.run) })),
    }),
  };
}

function toCall(name: OperationName, args: readonly unknown[]): Call {
  const operation: Operation = operations[name];
  const named = Object.fromEntries(operation.parameters.map((parameter, index) => [parameter, args[index]]));
  const { request, signal, signalOrOptions = { signal }, ...ids } = named;
  const isSignal = !signalOrOptions || "aborted" in (signalOrOptions as object);
  const { signal: found, ...options } = (isSignal ? { signal: signalOrOptions } : signalOrOptions) as Pick<
    Call,
    "signal"
  >;
  const call = { name, operation, request: { ...(request as object), ...options, ...ids }, signal: found };
  return name === "retry" ? routeRetry(call) : call;
}

/** A retry from a task is an operation of its own, because a server or custom API that does not know `from` would retry plainly. */
function routeRetry(call: Call): Call {
  const { request } = call;
  const isPlain = (request.from ?? request.siblings ?? request.confirm) === undefined;
  return isPlain ? call : { ...call, name: "retryFrom", operation: operations.retryFrom };
}

function invoke(target: Partial<RunsApi>, { name, operation, request, signal }: Call, extra: unknown[]): unknown {
  const method = target[name];
  if (!method) throw new AgentmaticError("Unsupported", `This RunsApi does not implement ${name}().`);
  const options: Record<string, unknown> = { ...request };
  for (const field of operation.ids) if (operation.parameters.includes(field)) delete options[field];
  const args = operation.parameters.map((parameter) => {
    if (parameter === "signalOrOptions") return Object.keys(options).length > 0 ? { ...options, signal } : signal;
    if (parameter === "signal") return signal;
    return parameter === "request" ? options : request[parameter];
  });
  return Reflect.apply(method, target, [...args, ...extra]);
}
