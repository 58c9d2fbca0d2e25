/**
 * Keeps each request of undici in the async context of its sender. Until late in version 8, a full pool starts a waiting request in
 * the context of whichever connection became free, which may be another run's. A retry or a redirect can do the same.
 */
import { emitWarning, findBuiltinModule, replacesPackages } from "../../../util/optional-runtime-apis.ts";
import { hasAmbientRuns } from "../../residency/ambient-run.ts";
import { outboundSettings } from "../../residency/outbound/outbound-settings.ts";

interface AsyncResource {
  runInAsyncScope<T>(body: () => T): T;
}

interface DispatchOptions {
  readonly path?: unknown;
  readonly [senderKey]?: AsyncResource;
}

type Dispatch = (this: unknown, options: DispatchOptions | undefined, handler: unknown) => unknown;

interface Dispatcher {
  dispatch: Dispatch;
  compose?(...interceptors: unknown[]): unknown;
}

/** undici copies a request's options, with their symbols, from one dispatcher to the next. */
const senderKey = Symbol("sender");
const patched: WeakSet<object> = new WeakSet();
/** The number of patched `dispatch` calls on the stack. */
let dispatchDepth = 0;
let isWatching = false;
let hasWarned = false;

/**
 * Node, each package and each bundle may have their own copy of undici, and most cannot be imported. All dispatchers are event
 * emitters, so a copy is found when it creates one, which it does for every connection.
 */
export function keepUndiciContext(): void {
  const events = findBuiltinModule<{ init?(): void }>("node:events");
  if (!events?.init || patched.has(events)) return;
  patched.add(events);
  const { init } = events;
  Reflect.set(events, "init", function (this: object, ...args: unknown[]) {
    if ("dispatch" in this && "destroy" in this) patchPrototypes(this);
    return Reflect.apply(init, this, args);
  });
  // An earlier `fetch` has created the default dispatcher, and may have left a connection open.
  for (const version of [1, 2]) {
    const dispatcher: unknown = Reflect.get(globalThis, Symbol.for(`undici.globalDispatcher.${version}`));
    if (typeof dispatcher === "object" && dispatcher) patchPrototypes(dispatcher);
  }
}

/** Call this once the process checks or forwards residency rules, since only then does an unpatched undici matter. */
export function warnOfUnpatchedUndici(): void {
  if (isWatching) return;
  // Since version 1.5, Bun's own `fetch` publishes on undici's channels, which says nothing about copies of undici.
  if (replacesPackages()) return;
  isWatching = true;
  type Channels = { subscribe(name: string, listener: () => void): void };
  findBuiltinModule<Channels>("node:diagnostics_channel")?.subscribe("undici:request:create", warnIfUnpatched);
}

/** undici announces each request from inside `dispatch`, so this reveals every copy that `isUndiciClass` has missed. */
function warnIfUnpatched(): void {
  if (dispatchDepth > 0 || hasWarned || !hasAmbientRuns() || outboundSettings().guard === "pinned") return;
  hasWarned = true;
  emitWarning(
    "A copy of undici was not recognized, so a request that waits in its pool may get another run's residency rule. Load agentmatic/preload first, or set AGENTMATIC_OUTBOUND_GUARD=pinned.",
  );
}

function countDepth(dispatch: Dispatch): Dispatch {
  return function (options, handler) {
    dispatchDepth++;
    try {
      return dispatch.call(this, options, handler);
    } finally {
      dispatchDepth--;
    }
  };
}

function patchPrototypes(instance: object): void {
  const prototype = Object.getPrototypeOf(instance) as Dispatcher | null;
  if (!prototype || patched.has(prototype) || !isUndiciClass(prototype)) return;
  patched.add(prototype);
  const { dispatch, compose } = prototype;
  if (Object.hasOwn(prototype, "dispatch")) prototype.dispatch = inSenderContext(countDepth(dispatch));
  // The last interceptor is the first to see a request.
  if (compose && Object.hasOwn(prototype, "compose"))
    prototype.compose = function (...interceptors) {
      return compose.call(this, [...interceptors.flat(), inSenderContext]);
    };
  patchPrototypes(prototype);
}

/**
 * undici's base class has `compose` since version 6, and `upgrade` in every version of the package. Its abstract `close` distinguishes
 * it from an application's class with such methods, also after minification.
 */
function isUndiciClass(prototype: object | null): boolean {
  if (!prototype || !("dispatch" in prototype && ("compose" in prototype || "upgrade" in prototype))) return false;
  const close: unknown = Object.getOwnPropertyDescriptor(prototype, "close")?.value;
  return String(close).includes("not implemented") || isUndiciClass(Object.getPrototypeOf(prototype));
}

function inSenderContext(dispatch: Dispatch): Dispatch {
  const hooks = findBuiltinModule<{ AsyncResource: new (type: string) => AsyncResource }>("node:async_hooks")!;
  return function (options, handler) {
    if (typeof options?.path !== "string") return dispatch.call(this, options, handler);
    const sender = options[senderKey];
    if (sender) return sender.runInAsyncScope(() => dispatch.call(this, options, handler));
    // Several runs may pass the same object, and it may inherit some options.
    const copy = { ...options, [senderKey]: new hooks.AsyncResource("agentmatic.request") };
    return dispatch.call(this, Object.setPrototypeOf(copy, Object.getPrototypeOf(options)), handler);
  };
}
