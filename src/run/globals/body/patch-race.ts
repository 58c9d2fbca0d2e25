/** Lets a workflow's kernel see the members of its own `Promise.race` calls. For all other code the function behaves as before. */
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";

export type Race = (members: readonly unknown[]) => Promise<unknown>;

export interface RaceObserver {
  /** Returns the promise of the race. `race` is the real function. */
  onRace(members: readonly unknown[], race: Race): Promise<unknown>;
}

let patched: unknown;

/** `findObserver` returns the observer of the workflow whose own code is executing. It may belong to another copy of this package. */
export function patchRace(findObserver: () => RaceObserver | undefined): void {
  if (Promise.race === patched || Object.isFrozen(Promise)) return;
  const wrap = (real: typeof Promise.race) =>
    new Proxy(real, {
      apply(_, receiver, args) {
        const observer = receiver === Promise && args[0]?.[Symbol.iterator] ? findObserver() : undefined;
        if (!observer) return Reflect.apply(real, receiver, args);
        try {
          return observer.onRace([...args[0]], (members) => Reflect.apply(real, Promise, [members]));
        } catch (thrown) {
          // The real function also rejects if its iterable throws.
          return Promise.reject(thrown);
        }
      },
    });
  wrapMethodOnce(Promise, "race", wrap, "body");
  patched = Promise.race;
}
