/**
 * A step that adds to a long conversation costs what it adds: the list is made when somebody reads it. Until then it is the
 * beginning of a log, which it shares with those that grow out of it.
 */
import { madeLate } from "../checkpoint/codec/walk.ts";
import { isAddition, keepPlaces, messagesReducer, placesOf, type WithId } from "../graph/messages.ts";

/** Below this length a list is copied at each step: to put that off would take longer. */
const longMin = 4_096;

interface Log {
  /** Only added to. Nobody else has it: who reads a list gets a copy, to change as they like. */
  readonly items: WithId[];
  readonly known: Map<string, number>;
}

/** A conversation as a value of the state, at one length of its log. */
class Unread {
  readonly #log: Log;
  readonly #length: number;
  #list: readonly WithId[] | undefined;
  /** Of the state's property. Here, as each state that has the conversation has the same. */
  readonly get = (): readonly WithId[] => {
    if (!this.#list) {
      this.#list = this.#log.items.slice(0, this.#length);
      keepPlaces(this.#list, this.#log.known);
    }
    return this.#list;
  };

  constructor(log: Log) {
    this.#log = log;
    this.#length = log.items.length;
    madeLate.add(this.get);
  }

  /** Undefined where another list must be made. */
  with(added: readonly WithId[]): Unread | undefined {
    const { items, known } = this.#log;
    // What was read may have been changed in place since.
    if (items.length !== this.#length || (this.#list && !isSame(this.#list, items))) return undefined;
    if (!isAddition(added, known, this.#length)) return undefined;
    for (const message of added) items.push(message);
    return new Unread(this.#log);
  }

  /** For who neither keeps the list nor changes it. */
  peek(): Peeked {
    const { items } = this.#log;
    if (this.#list || items.length !== this.#length) return { list: this.get() };
    return { list: items, log: items };
  }
}

function isSame(list: readonly WithId[], items: readonly WithId[]): boolean {
  if (list.length !== items.length) return false;
  for (let index = 0; index < list.length; index++) if (list[index] !== items[index]) return false;
  return true;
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

/** The states that have such values, as properties that are read when they are asked for. */
const having: WeakSet<Values> = new WeakSet();
const byGetter: WeakMap<object, Unread> = new WeakMap();

function unreadIn(values: Values, name: string): Unread | undefined {
  if (!having.has(values)) return undefined;
  const get = Object.getOwnPropertyDescriptor(values, name)?.get;
  return get && byGetter.get(get);
}

/** A copy of the state, or of some of it, in which nothing is read that was not read before. */
export function copyOf(values: Values, names?: readonly string[]): Record<string, unknown> {
  if (!names && !having.has(values)) return { ...values };
  const copy: Record<string, unknown> = {};
  for (const name of names ?? Object.keys(values)) {
    const unread = unreadIn(values, name);
    if (unread) put(copy, name, unread);
    else if (Object.hasOwn(values, name)) copy[name] = values[name];
  }
  return copy;
}

/** The state as callers get it: with its lists. */
export function readOf(values: Values): Values {
  return having.has(values) ? { ...values } : values;
}

/** A value of the state, without reading it. */
export function peeked(values: Values, name: string): Peeked {
  return unreadIn(values, name)?.peek() ?? { list: values[name] };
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
  if (longer) put(values, name, longer);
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
  return isAddition(added, known, list.length) ? new Unread({ items: list.concat(added), known }) : undefined;
}

function put(values: Record<string, unknown>, name: string, unread: Unread): void {
  byGetter.set(unread.get, unread);
  having.add(values);
  Object.defineProperty(values, name, { get: unread.get, set: setterOf(name), enumerable: true, configurable: true });
}

/** Puts a value in the property's place, of the state or of what was derived from it. */
function setterOf(name: string): (value: unknown) => void {
  return function (this: object, value) {
    Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
  };
}
