/**
 * The beginning of a log as a list that nobody has had to copy yet. Its length and single items are read from the log; for
 * anything else, and before any change, the list behind it is filled. See docs/decisions/0004-lists-in-pieces.md.
 */

const own: unique symbol = Symbol("view");

type List = unknown[] & { [own]?: View };
type Method = (this: List, ...given: unknown[]) => unknown;

/** What a view has in place of the methods of lists; empty as long as this process has made no view. */
const methods: Map<string | symbol, Method> = new Map();

/** To read an item through a proxy takes as long as to copy so many. */
const copiedPerRead = 64;

/** Consoles look past a proxy, and would show an empty list. By a class: a list that has lost a property is slow for ever. */
class Unfilled extends Array<unknown> {
  readonly #view: View;

  constructor(view: View) {
    super();
    this.#view = view;
  }

  [Symbol.for("nodejs.util.inspect.custom")](): unknown[] {
    return #view in this ? this.#view.fill() : filled(this);
  }
}

/** A proxy's handler: the methods that take the list first are its traps. */
export class View implements ProxyHandler<List> {
  readonly proxy: List;
  readonly #list: List = new Unfilled(this);
  /** Undefined once the list is filled. */
  #log: readonly unknown[] | undefined;
  readonly #logged: number;
  readonly #added: readonly unknown[];
  readonly #length: number;
  #onWhole: (() => void) | undefined;
  #reads = 0;

  /** Of the first `logged` items of `log`, which may grow and must not be changed otherwise, and then of `added`. */
  constructor(log: readonly unknown[], logged: number, added: readonly unknown[] = []) {
    this.#log = log;
    this.#logged = logged;
    this.#added = added;
    this.#length = logged + added.length;
    this.proxy = new Proxy(this.#list, this);
    if (methods.size === 0) noteMethods();
  }

  /** The proxy. Who has last asked for it is told where a copy would have been quicker. */
  lend(onWhole: () => void): List {
    if (onWhole !== this.#onWhole) this.#reads = 0;
    this.#onWhole = onWhole;
    return this.proxy;
  }

  /** The list, where it has been filled: it may have been changed since. */
  get made(): unknown[] | undefined {
    return this.#log ? undefined : this.#list;
  }

  /** The plain list behind the proxy: a change of one is a change of the other. */
  fill(): unknown[] {
    const list = this.#list;
    const log = this.#log;
    this.#noteWhole();
    if (!log) return list;
    this.#log = undefined;
    Object.setPrototypeOf(list, Array.prototype);
    list.length = this.#length;
    for (let index = 0; index < this.#length; index++) list[index] = this.#itemOf(log, index);
    return list;
  }

  slice(start: unknown = 0, end: unknown = Number.POSITIVE_INFINITY): unknown[] {
    if (!this.#log || !Number.isInteger(start) || typeof end !== "number" || Math.trunc(end) !== end)
      return this.fill().slice(start as number, end as number);
    const length = this.#length;
    return sliceOf(this.#log, this.#logged, this.#added, placeOf(start as number, length), placeOf(end, length));
  }

  get(list: List, key: string | symbol): unknown {
    if (key === own) return this;
    if (++this.#reads * copiedPerRead > this.#length) this.#noteWhole();
    if (this.#log) {
      if (key === "length") return this.#length;
      if (this.#isIndex(key)) return this.#itemOf(this.#log, Number(key));
      return methods.get(key) ?? Reflect.get(Array.prototype, key, this.proxy);
    }
    // What the list has as its own may be frozen, and must then be given as it is.
    return (methods.has(key) && !Object.hasOwn(list, key) && methods.get(key)) || list[key as never];
  }

  has(list: List, key: string | symbol): boolean {
    return this.#log ? this.#isIndex(key) || key in Array.prototype : key in list;
  }

  set(list: List, key: string | symbol, value: unknown, receiver: unknown): boolean {
    return Reflect.set(this.fill(), key, value, receiver === this.proxy ? list : receiver);
  }

  defineProperty(_: List, key: string | symbol, property: PropertyDescriptor): boolean {
    return Reflect.defineProperty(this.fill(), key, property);
  }

  deleteProperty(_: List, key: string | symbol): boolean {
    return Reflect.deleteProperty(this.fill(), key);
  }

  getOwnPropertyDescriptor(_: List, key: string | symbol): PropertyDescriptor | undefined {
    return Reflect.getOwnPropertyDescriptor(this.fill(), key);
  }

  ownKeys(): (string | symbol)[] {
    return Reflect.ownKeys(this.fill());
  }

  getPrototypeOf(list: List): object | null {
    return this.#log ? Array.prototype : Reflect.getPrototypeOf(list);
  }

  setPrototypeOf(_: List, prototype: object | null): boolean {
    return Reflect.setPrototypeOf(this.fill(), prototype);
  }

  preventExtensions(): boolean {
    return Reflect.preventExtensions(this.fill());
  }

  #noteWhole(): void {
    this.#onWhole?.();
    this.#onWhole = undefined;
  }

  #itemOf(log: readonly unknown[], index: number): unknown {
    return index < this.#logged ? log[index] : this.#added[index - this.#logged];
  }

  #isIndex(key: string | symbol): boolean {
    if (typeof key !== "string") return false;
    const index = Number(key) >>> 0;
    return index < this.#length && `${index}` === key;
  }
}

/** A new list: from `start` to `end` of what the first `logged` items of `log` and `added` are together. */
export function sliceOf(
  log: readonly unknown[],
  logged: number,
  added: readonly unknown[],
  start = 0,
  end: number = logged + added.length,
): unknown[] {
  const more = added.slice(Math.max(0, start - logged), Math.max(0, end - logged));
  // One copy, where to slice and then to add takes two.
  if (start === 0 && end >= logged && log.length === logged) return log.concat(more);
  const some = log.slice(start, Math.min(end, logged));
  return more.length === 0 ? some : some.concat(more);
}

function placeOf(index: number, length: number): number {
  return index < 0 ? Math.max(0, length + index) : Math.min(index, length);
}

/** The plain list of a view; anything else as it is. */
export function filled<T>(value: T): T {
  return methods.size > 0 && Array.isArray(value) ? (((value as List)[own]?.fill() as T | undefined) ?? value) : value;
}

/** What is added to the message of an error that a view may have caused. */
export function cloneHint(thrown: unknown): string {
  if (methods.size === 0 || (thrown as Partial<Error> | null)?.name !== "DataCloneError") return "";
  return " (a very long conversation is a proxy, which cannot be cloned; [...state.messages] can)";
}

/**
 * Methods that go through a list from its beginning, or change it, work on the plain one: through a proxy each item takes twenty
 * times as long. The others (`at`, `findLast` and the like) ask the proxy for the few items that they look at.
 */
function noteMethods(): void {
  for (const key of Reflect.ownKeys(Array.prototype)) {
    const method = Array.prototype[key as never] as Method;
    if (typeof method !== "function" || /^(constructor|at|findLast.*|lastIndexOf)$/.test(String(key))) continue;
    methods.set(key, function (...given) {
      const view = this[own];
      if (view?.proxy !== this) return method.apply(this, given);
      if (key === "slice") return view.slice(given[0], given[1]);
      const list = view.fill();
      const result = method.apply(list, given);
      return result === list ? this : result;
    });
  }
}
