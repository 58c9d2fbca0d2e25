/**
 * Gives workflow bodies their own `Date`. All other code keeps getting the very class that it had, because libraries compare it by
 * identity: TypeORM and NestJS test a type that a decorator has saved with `=== Date`. So the global becomes a getter.
 */
import { type Patched, unpatchedKey } from "../../../ports.ts";
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import type { FindBody } from "./body-globals-interface.ts";

/** Assigning to the global `Date`, as fake timers do, removes the patch. The next body then patches the new class. */
export function patchDate(findBody: FindBody): void {
  const real: Patched<DateConstructor> | undefined = Object.getOwnPropertyDescriptor(globalThis, "Date")?.value;
  if (!real || real[unpatchedKey]) return;
  const view = createView(real, findBody);
  if (isNodeTestLoaded()) globalThis.Date = view;
  else defineGetter(globalThis, "Date", () => (findBody()?.hasOwnValues ? view : real));
  // This keeps `date.constructor === Date` true, also in a body.
  const own: unknown = Object.getOwnPropertyDescriptor(real.prototype ?? {}, "constructor")?.value;
  const readConstructor = () => ((Date as Patched<DateConstructor>)[unpatchedKey] === own ? Date : own);
  if (!own) return;
  defineGetter(real.prototype, "constructor", readConstructor);
  // Bun's `util.inspect` skips a getter and takes the next constructor in the chain, so it would show every date as `{}`.
  if ("Bun" in globalThis) {
    const plain = { constructor: { value: own, writable: true, configurable: true } };
    Reflect.setPrototypeOf(real.prototype, Object.create(Object.getPrototypeOf(real.prototype), plain));
  }
}

/** Creates the body's `Date`. A module that a body loads may keep a reference to it, so each use checks whether a body is running. */
function createView(real: DateConstructor, findBody: FindBody): DateConstructor {
  const readBodyMs = () => {
    const body = findBody();
    return body?.hasOwnValues ? body.readNowMs() : undefined;
  };
  const now = () => readBodyMs() ?? real.now();
  const view: DateConstructor = new Proxy(real, {
    get(_, name, receiver) {
      if (name === unpatchedKey) return receiver === view ? real : undefined;
      return name === "now" && findBody() ? now : Reflect.get(real, name);
    },
    construct(_, args, newTarget) {
      const nowMs = args.length === 0 ? readBodyMs() : undefined;
      return Reflect.construct(real, nowMs === undefined ? args : [nowMs], newTarget === view ? real : newTarget);
    },
    apply: () => new view().toString(),
  });
  return view;
}

/** Defines a getter whose setter behaves like assignment to a plain property, also on an object that inherits from `target`. */
function defineGetter(target: object, name: string, get: () => unknown): void {
  function set(this: object, value: unknown): void {
    const owner = target === globalThis ? target : this;
    Object.defineProperty(owner, name, { value, writable: true, configurable: true, enumerable: owner !== target });
  }
  Reflect.defineProperty(target, name, { get, set, configurable: true, enumerable: false });
}

/** The mock timers of `node:test` read the global's property descriptor, and fail on a getter. */
function isNodeTestLoaded(): boolean {
  const loaded = findBuiltinModule<{ moduleLoadList?: readonly string[] }>("node:process")?.moduleLoadList;
  return loaded?.includes("NativeModule test") === true;
}
