/** Lets a workflow's body tell that one of its own timers has woken it, and not the response to a request. */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import type { FindBody } from "./body-globals-interface.ts";

interface PromiseTimers {
  setTimeout(...args: unknown[]): Promise<unknown>;
}

let patched: unknown;

/** Fake timers are left alone, because they check their own identity when they are removed. */
export function patchTimers(findBody: FindBody): void {
  if (globalThis.setTimeout === patched || "clock" in globalThis.setTimeout) return;
  const watchCallback = (real: typeof setTimeout) =>
    new Proxy(real, {
      apply(_, receiver, args) {
        const [callback, ...rest] = args;
        const onFired = typeof callback === "function" ? findBody()?.watchTimer() : undefined;
        if (!onFired) return Reflect.apply(real, receiver, args);
        function fire(this: unknown, ...given: unknown[]): unknown {
          onFired!();
          return callback.apply(this, given);
        }
        return Reflect.apply(real, receiver, [fire, ...rest]);
      },
    });
  const watchPromise = (real: PromiseTimers["setTimeout"]) =>
    new Proxy(real, {
      apply(_, receiver, args) {
        const timer: Promise<unknown> = Reflect.apply(real, receiver, args);
        const onFired = findBody()?.watchTimer();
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
