/** Gives workflow bodies a `Date` that reads their own clock. */
import { type Patched, unpatchedKey } from "../../../ports.ts";
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import type { FindBody } from "./body-globals-interface.ts";

/**
 * Patches `Date` in a process whose modules have loaded. All other code keeps getting the very class that it had, because libraries
 * compare it by identity: TypeORM and NestJS test a type that a decorator has saved with `=== Date`. So the global becomes a getter.
 *
 * Assigning to the global, as fake timers do, removes the patch. The next body then patches the new class.
 */
export function patchDate(findBody: FindBody): void {
  if (findUnpatchedDate() && isNodeTestLoaded()) replaceDate(findBody);
  const real = findUnpatchedDate();
  if (!real) return;
  const view = createView(real, findBody);
  defineGetter(globalThis, "Date", () => (findBody()?.hasOwnValues ? view : real));
  // This keeps `date.constructor === Date` true, also in a body.
  const own = readOwnConstructor(real);
  if (!own) return;
  defineGetter(real.prototype, "constructor", () =>
    (Date as Patched<DateConstructor>)[unpatchedKey] === own ? Date : own,
  );
  keepFormatting(real.prototype, own);
}

/** Gives all code one class. Call this before any module of the user loads, since that may save `Date` or `Date.now`. */
export function replaceDate(findBody: FindBody): void {
  const real = findUnpatchedDate();
  if (!real) return;
  const view = createView(real, findBody);
  globalThis.Date = view;
  // A fake class may share its prototype with the class that it has replaced.
  if (readOwnConstructor(real) === real) real.prototype.constructor = view;
}

function findUnpatchedDate(): DateConstructor | undefined {
  const global: Patched<DateConstructor> | undefined = Object.getOwnPropertyDescriptor(globalThis, "Date")?.value;
  return global?.[unpatchedKey] ? undefined : global;
}

function readOwnConstructor({ prototype = {} as Date }: DateConstructor): unknown {
  return Object.getOwnPropertyDescriptor(prototype, "constructor")?.value;
}

/** Creates the body's `Date`. Other code may use it too, so each use checks whether a body is running. A proxy would slow that code down. */
function createView(real: DateConstructor, findBody: FindBody): DateConstructor {
  const readBodyMs = () => {
    const body = findBody();
    return body?.hasOwnValues ? body.readNowMs() : undefined;
  };
  function view(...args: unknown[]): unknown {
    const nowMs = args.length === 0 || !new.target ? readBodyMs() : undefined;
    if (!new.target) return nowMs === undefined ? real() : new real(nowMs).toString();
    const given = nowMs === undefined ? args : [nowMs];
    return new.target === view ? new real(...(given as [])) : Reflect.construct(real, given, new.target);
  }
  const now = () => readBodyMs() ?? real.now();
  return Object.defineProperties(Object.setPrototypeOf(view, real), {
    ...Object.getOwnPropertyDescriptors(real),
    now: { value: now, writable: true, configurable: true },
    // A class that extends or copies this one, as that of fake timers does, is no patch.
    [unpatchedKey]: {
      get(this: unknown) {
        return this === view ? real : undefined;
      },
    },
  });
}

/**
 * `util.format("%s")` shows a date in ISO form only if the prototype that has its `toString` also has a plain `constructor`. Without one,
 * Bun's `util.inspect` shows every date as `{}`. So these members move to an added prototype, from which dates inherit them.
 */
function keepFormatting(prototype: object, plainConstructor: unknown): void {
  const added = Object.create(Object.getPrototypeOf(prototype), {
    constructor: { value: plainConstructor, writable: true, configurable: true },
  });
  if (!Reflect.setPrototypeOf(prototype, added)) return;
  for (const name of ["toString", Symbol.toPrimitive]) {
    const member = Object.getOwnPropertyDescriptor(prototype, name);
    if (member && Reflect.deleteProperty(prototype, name)) Object.defineProperty(added, name, member);
  }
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
