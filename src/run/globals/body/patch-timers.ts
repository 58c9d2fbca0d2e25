/** Lets a workflow's body tell that one of its own timers has woken it, and not the response to a request. A replay may fire one early. */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import type { BodyGlobals, FindBody } from "./body-globals-interface.ts";

interface PromiseTimers {
  setTimeout(...args: unknown[]): Promise<unknown>;
}

/** What `setTimeout` returns on Node, Deno and Bun. */
interface Timer {
  /** Whether it has fired or been cleared. No public member tells, and a timer without this one is never fired early. */
  readonly _destroyed?: boolean;
  hasRef(): boolean;
}

let patched: unknown;

/** Fake timers are left alone, because they check their own identity when they are removed. */
export function patchTimers(findBody: FindBody): void {
  if (globalThis.setTimeout === patched || "clock" in globalThis.setTimeout) return;
  const watchCallback = (real: typeof setTimeout) =>
    new Proxy(real, {
      apply(_, receiver, args) {
        const body = typeof args[0] === "function" ? findBody() : undefined;
        if (!body) return Reflect.apply(real, receiver, args);
        return setCallbackTimer(body, (...given) => Reflect.apply(real, receiver, given), args);
      },
    });
  const watchPromise = (real: PromiseTimers["setTimeout"]) =>
    new Proxy(real, {
      apply(_, receiver, args) {
        const body = findBody();
        if (!body) return Reflect.apply(real, receiver, args);
        const timer = setPromiseTimer(body, real, args);
        const onFired = body.watchTimer();
        if (onFired) timer.then(onFired, () => undefined);
        return timer;
      },
    });
  wrapMethodOnce(globalThis, "setTimeout", watchCallback, "body");
  wrapMethodOnce(findBuiltinModule<PromiseTimers>("node:timers/promises"), "setTimeout", watchPromise, "body");
  // On Node, this lets the patch reach a named import.
  findBuiltinModule<{ syncBuiltinESMExports?(): void }>("node:module")?.syncBuiltinESMExports?.();
  patched = globalThis.setTimeout;
}

function setCallbackTimer(body: BodyGlobals, set: (...args: unknown[]) => Timer, args: unknown[]): Timer {
  const [callback, delayMs, ...values] = args as [(...values: unknown[]) => unknown, number?, ...unknown[]];
  const onFired = body.watchTimer();
  function fire(this: unknown, ...given: unknown[]): unknown {
    onFired?.();
    return callback.apply(this, given);
  }
  const timer = set(fire, delayMs, ...values);
  const skip = body.findTimerSkipper(Number(delayMs) || 0);
  if (!skip) return timer;
  // The callback must run in this async context, which a promise keeps.
  const early = Promise.withResolvers<void>();
  void early.promise.then(() => fire.apply(timer, values));
  skip(() => {
    // Nothing waits for a timer that does not keep the process alive.
    if (timer._destroyed !== false || !timer.hasRef()) return false;
    clearTimeout(timer as never);
    early.resolve();
    return true;
  });
  return timer;
}

function setPromiseTimer(body: BodyGlobals, set: PromiseTimers["setTimeout"], args: unknown[]): Promise<unknown> {
  const [delayMs, value, options] = args as [number?, unknown?, { signal?: AbortSignal; ref?: boolean }?];
  const skip = options?.ref === false ? undefined : body.findTimerSkipper(Number(delayMs) || 0);
  if (!skip) return set(...args);
  const early = new AbortController();
  const signal = options?.signal ? AbortSignal.any([options.signal, early.signal]) : early.signal;
  let isPending = true;
  skip(() => {
    if (isPending) early.abort();
    return isPending;
  });
  return set(delayMs, value, { ...options, signal })
    .catch((thrown: unknown) => (early.signal.aborted ? value : Promise.reject(thrown)))
    .finally(() => {
      isPending = false;
    });
}
