/**
 * Keeps the engine's own pauses, cancellations and replay errors from ending the process:
 *
 * 1. A node calls an async helper, and awaits something else first.
 * 2. The helper asks a question, or the node fails and the engine cancels the helper's call.
 * 3. The helper's promise rejects. Nothing handles that in time, and the engine cannot reach the promise.
 *
 * A process gets the hook only once this may have happened, and its other rejections have their usual effect. A listener for
 * `unhandledRejection` would turn off the runtime's default and Vitest's report, so only Bun gets one, which offers nothing else.
 */
import { AgentmaticError } from "../../errors.ts";
import { emitWarning, findBuiltinModule, findRuntimeName } from "../../util/optional-runtime-apis.ts";
import { readProperty } from "../../util/read-property.ts";
import { wrapMethodOnce } from "../../util/wrap-method-once.ts";

interface ProcessEvents {
  emit(event: string, ...args: unknown[]): boolean;
  listeners(event: string): unknown[];
  prependListener(event: string, listener: (reason: unknown) => void): void;
  off(event: string, listener: (reason: unknown) => void): void;
}

interface NodeTimers {
  setImmediate(step: () => void): void;
}

interface Registry {
  /** Maps each allowed error to whether it deserves a warning. */
  readonly allowed: WeakMap<object, boolean>;
  /** Call this with each error that becomes allowed. */
  readonly hook: (error: object) => void;
  /** What to call with each promise that leaves an allowed error unhandled. */
  readonly watchers: WeakMap<object, (promise: object) => void>;
}

/** Copies of the package share one hook. */
const globals = globalThis as { [key: symbol]: Registry | undefined };
const registryKey = Symbol.for("agentmatic.unhandled-rejections");
/** Also ends the search in a cycle of causes. */
const maxCauseDepth = 8;
let hasWarned = false;

export function allowUnhandled(error: unknown, { warns = true }: { readonly warns?: boolean } = {}): void {
  const events = findBuiltinModule<ProcessEvents>("node:process");
  // With some compatibility dates, workerd has a `process` without events.
  if (typeof events?.listeners !== "function" || typeof error !== "object" || !error) return;
  const createHook = { node: createNodeHook, deno: createDenoHook, bun: createBunHook }[findRuntimeName()];
  globals[registryKey] ??= { allowed: new WeakMap(), watchers: new WeakMap(), hook: createHook(events) };
  globals[registryKey].allowed.set(error, warns);
  globals[registryKey].hook(error);
}

/** Like `allowUnhandled`, but reports each rejection to `onUnhandled`. Returns a function that restores the default handling. */
export function watchUnhandled(error: unknown, onUnhandled: (promise: object) => void): () => void {
  allowUnhandled(error, { warns: false });
  const registry = globals[registryKey];
  if (registry?.allowed.has(error as object)) registry.watchers.set(error as object, onUnhandled);
  return () => void registry?.allowed.delete(error as object);
}

/**
 * Resolves once the runtime has reported the unhandled rejections of earlier ticks, or returns undefined if it already has. Node and Deno
 * report them before the next timer or immediate. Bun may run several of those first, but not an immediate that is set afterwards.
 */
export function waitForRejectionReports(): Promise<void> | undefined {
  if (findRuntimeName() !== "bun") return undefined;
  return new Promise((resolve) => findBuiltinModule<NodeTimers>("node:timers")!.setImmediate(resolve));
}

/** Returns the allowed error that `thrown` is, or has among its causes. */
export function findAllowedError(thrown: unknown, depth = 0): object | undefined {
  if (typeof thrown !== "object" || !thrown || depth > maxCauseDepth) return undefined;
  if (globals[registryKey]?.allowed.has(thrown)) return thrown;
  // The error of a failed run is for its caller to handle, whatever has caused it.
  return AgentmaticError.is(thrown) ? undefined : findAllowedError(readProperty(thrown, "cause"), depth + 1);
}

/** Wraps `process.emit`, through which Node reports unhandled rejections, so the application's listeners never see an allowed one. */
function createNodeHook(events: ProcessEvents): Registry["hook"] {
  const ignored = new WeakSet<object>();
  const wrap = (emit: ProcessEvents["emit"]): ProcessEvents["emit"] =>
    function (this: unknown, event, ...args) {
      if (event === "unhandledRejection" && isIgnored(args[0], args[1])) return Boolean(ignored.add(Object(args[1])));
      // Without this, Node.js would warn when the graph's node awaits the helper later.
      if (event === "rejectionHandled" && ignored.has(args[0] as object)) return true;
      return emit.call(this, event, ...args);
    };
  // The wrapper is checked for each error, because the package signal-exit removes it by restoring an earlier `emit`.
  return () => wrapMethodOnce(events, "emit", wrap);
}

/** Deno can keep a permanent listener, because an event that the listener does not cancel still has its default effect. */
function createDenoHook(): Registry["hook"] {
  (globalThis as object as EventTarget).addEventListener("unhandledrejection", (event) => {
    if (!isIgnored(readProperty(event, "reason"), readProperty(event, "promise"))) return;
    event.preventDefault();
    event.stopImmediatePropagation();
  });
  return () => undefined;
}

/** Listens for as long as an allowed error is reachable, since only then can a promise still reject with it. */
function createBunHook(events: ProcessEvents): Registry["hook"] {
  const event = "unhandledRejection";
  const { setImmediate } = findBuiltinModule<NodeTimers>("node:timers")!;
  let reachable = 0;
  const collected = new FinalizationRegistry(() => --reachable === 0 && events.off(event, listener));
  const listen = () => {
    if (reachable > 0 && !events.listeners(event).includes(listener)) events.prependListener(event, listener);
  };
  const listener = (reason: unknown, promise?: unknown) => {
    if (isIgnored(reason, promise)) return;
    // This listener removes itself, because the application's listeners run next and may check whether they are the only ones.
    events.off(event, listener);
    if (events.listeners(event).length > 0) return queueMicrotask(listen);
    // Rejects again without a listener, so that Bun's default handling applies. This must happen synchronously, because Bun runs nothing
    // that a listener schedules after a program's last timer.
    void Promise.reject(reason);
    setImmediate(listen);
  };
  return (error) => {
    reachable++;
    collected.register(error, undefined);
    listen();
  };
}

function isIgnored(reason: unknown, promise: unknown): boolean {
  const error = findAllowedError(reason);
  if (error) globals[registryKey]!.watchers.get(error)?.(Object(promise));
  if (error && !hasWarned && globals[registryKey]!.allowed.get(error)) {
    hasWarned = true;
    emitWarning("A node has ended without awaiting one of its promises, whose call has since been cancelled.");
  }
  return error !== undefined;
}
