/**
 * A step that adds to a long conversation costs what it adds: the list is made when somebody reads it. Until then it is the
 * beginning of a log, which it shares with those that grow out of it.
 */
import { madeLate } from "../checkpoint/codec/walk.ts";
import {
  isAddition,
  isRemoval,
  isSame,
  keepPlaces,
  messagesReducer,
  placesOf,
  type WithId,
} from "../graph/messages.ts";
import { empty } from "../run/list.ts";
import { sliceOf, View } from "./view.ts";

/** Below this length a list is copied at each step: to put that off would take longer. */
const longMin = 512;
/** From this length on nodes and edges are given a view. A shorter list is copied for them, in no more time than a step takes. */
export const viewMin = 2_000;

interface Log {
  /** Only added to. Nobody else has it: who reads a list gets a copy, to change as they like. */
  readonly items: WithId[];
  readonly known: Map<string, number>;
  /** The last ones that were read while they were the longest, oldest first. */
  readonly read: Unread[];
  /** Nodes, edges and predicates of whose view the whole list was needed: a copy serves them better. */
  readonly thorough: Set<object>;
}

/**
 * Lists that are kept once they are made: those of the superstep under way, and of its edges. V8 keeps what a getter holds until
 * a full collection, and to move each step's list there adds half to the step.
 */
const readMax = 2;

type Getter = (() => unknown) & { [madeLate]?: Unread };

/** A conversation as a value of the state: the beginning of a log, and what the last update has added. */
class Unread {
  readonly #log: Log;
  /** Of the log's items, so many are this conversation's. */
  #logged: number;
  /** Not in the log before something builds on it: what the edges of retried or parallel nodes are shown never becomes the state. */
  #added: readonly WithId[];
  #copy: readonly WithId[] | undefined;
  #view: View | undefined;
  /** Of the state's property. Here, as each state that has the conversation has the same. */
  readonly get = (): readonly WithId[] => {
    if (!this.#copy) {
      this.#copy = (this.#view?.fill() ?? sliceOf(this.#log.items, this.#logged, this.#added)) as WithId[];
      this.#noteRead();
    }
    return this.#copy;
  };

  constructor(log: Log, added: readonly WithId[]) {
    this.#log = log;
    this.#logged = log.items.length;
    this.#added = added;
    (this.get as Getter)[madeLate] = this;
  }

  /** As `get`, for one call of a node, an edge or a predicate. */
  getFor(reader: object): Getter {
    const { thorough } = this.#log;
    if (this.#logged + this.#added.length < viewMin || thorough.has(reader)) return this.get;
    const onWhole = () => thorough.add(reader);
    const get: Getter = () => this.#viewed(onWhole);
    get[madeLate] = this;
    return get;
  }

  /** The list that somebody has, and may have changed. */
  get #list(): readonly WithId[] | undefined {
    return this.#copy ?? (this.#view?.made as WithId[] | undefined);
  }

  #viewed(onWhole: () => void): unknown {
    if (!this.#view) {
      if (this.#copy) return this.#copy;
      this.#view = new View(this.#log.items, this.#logged, this.#added);
      this.#noteRead();
    }
    return this.#view.lend(onWhole);
  }

  /** Of a list or a view that was made, once the log has all of it. */
  #noteRead(): void {
    if (this.#added.length > 0) return;
    const { items, known, read } = this.#log;
    if (this.#copy) keepPlaces(this.#copy, known, items, this.#logged);
    if (items.length !== this.#logged || read.includes(this) || read.push(this) <= readMax) return;
    const oldest = read.shift()!;
    oldest.#copy = oldest.#view = undefined;
  }

  /** Makes the log this very conversation; false where it has gone another way. */
  #settle(): boolean {
    const { items, known } = this.#log;
    if (items.length !== this.#logged) return false;
    if (this.#added.length === 0) return true;
    if (!isAddition(this.#added, known, this.#logged)) return false;
    for (const message of this.#added) items.push(message);
    this.#logged = items.length;
    this.#added = empty;
    if (this.#copy || this.#view) this.#noteRead();
    return true;
  }

  /** Undefined where another list must be made. */
  with(added: readonly WithId[]): Unread | undefined {
    if (!this.#settle()) return undefined;
    const list = this.#list;
    // What was read may have been changed in place since.
    if (list && !isSame(list, this.#log.items, this.#logged)) return undefined;
    return areNew(added, this.#log.known) ? new Unread(this.#log, [...added]) : undefined;
  }

  last(count: number): unknown[] {
    const list = this.#list;
    if (list) return list.slice(Math.max(0, list.length - count));
    return sliceOf(this.#log.items, this.#logged, this.#added, Math.max(0, this.#logged + this.#added.length - count));
  }

  /** For who neither keeps the list nor changes it, of a state that the run goes on with. */
  peek(): Peeked {
    const { items } = this.#log;
    return this.#settle() && !this.#list ? { list: items, log: items } : { list: this.get() };
  }
}

/** As `isAddition`, without taking their places. */
function areNew(added: readonly WithId[], known: ReadonlyMap<string, number>): boolean {
  if (added.some((message) => isRemoval(message) || known.has(message.id as string))) return false;
  return added.length < 2 || isAddition(added, new Map(), 0);
}

export interface Peeked {
  readonly list: unknown;
  /**
   * Where nobody has read the list: what it shares with those that it grew out of, and with those that grow out of it. Of two
   * with the same one, the longer begins with the shorter.
   */
  readonly log?: object;
}

type Values = Readonly<Record<string, unknown>>;

/** Makes what it is given the `this` of a class that extends it. */
class Given {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the one way to give a plain object a private field
    return object;
  }
}

/**
 * Marks the states that have such values, as properties that are read when they are asked for. Nobody else can see a private
 * field, and weak sets of them took a third of a step.
 */
class Having extends Given {
  /** Most processes have none, and to look for what an object lacks is slow where objects have many shapes. */
  static #isAny = false;
  readonly #marked = true;

  constructor(values: Values) {
    super(values);
    Having.#isAny = true;
  }

  static has(values: Values): boolean {
    return Having.#isAny && #marked in values;
  }
}

function unreadIn(values: Values, name: string): Unread | undefined {
  if (!Having.has(values)) return undefined;
  const get: Getter | undefined = Object.getOwnPropertyDescriptor(values, name)?.get;
  return get?.[madeLate];
}

/**
 * A copy of the state, or of some of it, in which nothing is read that was not read before. With a `reader`, the node, edge or
 * predicate that it is for, a very long conversation is a view.
 */
export function copyOf(values: Values, names?: readonly string[], reader?: object): Record<string, unknown> {
  if (!names && !Having.has(values)) return { ...values };
  const copy: Record<string, unknown> = {};
  for (const name of names ?? Object.keys(values)) {
    const unread = unreadIn(values, name);
    if (unread) put(copy, name, reader ? unread.getFor(reader) : unread.get);
    else if (Object.hasOwn(values, name)) copy[name] = values[name];
  }
  return copy;
}

/** The state as callers get it: with its lists. */
export function readOf(values: Values): Values {
  return Having.has(values) ? { ...values } : values;
}

/** A value of the state, without reading it. */
export function peeked(values: Values, name: string): Peeked {
  return unreadIn(values, name)?.peek() ?? { list: values[name] };
}

/** The end of a list of the state, without reading the rest; undefined for what is no list. */
export function lastOf(values: Values, name: string, count: number): unknown[] | undefined {
  const unread = unreadIn(values, name);
  if (unread) return unread.last(count);
  const list = values[name];
  return Array.isArray(list) ? list.slice(Math.max(0, list.length - count)) : undefined;
}

/** Adds to a long conversation; false where the update does more than that, and it is for the reducer to make the list. */
export function addTo(values: Record<string, unknown>, name: string, reducer: unknown, update: unknown): boolean {
  if (reducer !== messagesReducer) return false;
  const unread = unreadIn(values, name);
  if (!unread && !isLong(values[name])) return false;
  const added = (Array.isArray(update) ? update : [update]) as readonly WithId[];
  // What is wrong with an update is for the reducer to say, too.
  if (!added.every(isMessage)) return false;
  const longer = unread ? unread.with(added) : begun(values[name] as readonly WithId[], added);
  if (longer) put(values, name, longer.get);
  return longer !== undefined;
}

function isLong(value: unknown): boolean {
  return Array.isArray(value) && value.length >= longMin;
}

function isMessage(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  const { id } = value as { readonly id?: unknown };
  return id === undefined || id === null || typeof id === "string";
}

function begun(list: readonly WithId[], added: readonly WithId[]): Unread | undefined {
  const known = placesOf(list);
  if (!areNew(added, known)) return undefined;
  return new Unread({ items: list.slice(), known, read: [], thorough: new Set() }, [...added]);
}

function put(values: Record<string, unknown>, name: string, get: Getter): void {
  if (!Having.has(values)) new Having(values);
  Object.defineProperty(values, name, { get, set: setterOf(name), enumerable: true, configurable: true });
}

/** Puts a value in the property's place, of the state or of what was derived from it. */
function setterOf(name: string): (value: unknown) => void {
  return function (this: object, value) {
    Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
  };
}
