/** The messages channel and its reducer. The exported names match LangGraph.js. */

import { invalid } from "../../../errors.ts";
import { localPrototypeOf } from "../../../util/local-prototype.ts";
import { Annotation, type AnnotationRoot, type Channel } from "./channels.ts";

/** The minimum shape of a message: an optional ID, by which updates replace it. */
export interface WithId {
  readonly id?: string | null | undefined;
}

/** The minimal message shape that most LLM libraries share. */
export interface Message extends WithId {
  readonly role: string;
  readonly content: unknown;
}

/** An update entry that removes a message by ID. It is a plain object so that it can be serialized. */
export interface RemoveMessage {
  readonly __remove__: string;
}

export interface RemoveMessageConstructor {
  new (fields: { readonly id: string }): RemoveMessage;
  (fields: { readonly id: string }): RemoveMessage;
}

/** Pass this ID to `RemoveMessage` to remove all messages, including earlier entries of the same update. */
export const REMOVE_ALL_MESSAGES = "__remove_all__";

/** Include `new RemoveMessage({ id })` in an update to remove a message. See also {@link REMOVE_ALL_MESSAGES}. */
// This is a function rather than a class because class instances cannot be serialized.
export const RemoveMessage: RemoveMessageConstructor = remover as unknown as RemoveMessageConstructor;

function remover(fields: { readonly id: string }): RemoveMessage {
  if (typeof fields?.id !== "string") throw invalid("RemoveMessage.id", "must be a message's id");
  return removeMessage(fields.id);
}

/** Creates an update that removes the message with this ID. */
export function removeMessage(id: string): RemoveMessage {
  return { __remove__: id };
}

export function isRemoval(value: unknown): value is RemoveMessage {
  // `Object.hasOwn` is twice as fast as `in` when object shapes vary.
  if (typeof value !== "object" || value === null || !Object.hasOwn(value, "__remove__")) return false;
  return Object.keys(value).length === 1;
}

/** The updates that a messages channel accepts. */
export type MessagesOf<M> = M | RemoveMessage | readonly (M | RemoveMessage)[];

/**
 * Caches the ID-to-position index of each list. A list shares its index with the lists derived from it, so that updates
 * need not rebuild it. Lookups are verified against the list, and a list that has diverged gets a new index.
 */
const messageIndexes: WeakMap<readonly unknown[], MessageIndex> = new WeakMap();

interface MessageIndex {
  readonly positions: Map<string, number>;
  /** A copy of the list when it was indexed, to detect that a node has since changed it in place. */
  readonly items: readonly WithId[];
}

/** Up to this length, scanning a list is faster than caching its index. */
const maxUnindexedMessages = 32;

/**
 * Merges an update into a message list: it appends new messages, replaces those with a known ID, and applies removals.
 * It is deterministic because the engine assigns missing IDs beforehand.
 *
 * @throws `InvalidArgument` if an entry is not a message or removes an unknown ID.
 */
export function messagesReducer<M extends WithId>(current: readonly M[] | M, update: MessagesOf<M>): readonly M[] {
  const all = listOf<M | RemoveMessage>(update);
  const list = listOf<M>(current);
  if (list.length + all.length <= maxUnindexedMessages && areNew(list, all))
    return concatShort(list, all as readonly M[]);
  const cleared = all.findLastIndex((entry) => isRemoval(entry) && entry.__remove__ === REMOVE_ALL_MESSAGES);
  const from: readonly M[] = cleared < 0 ? list : [];
  const isShort = from.length + all.length <= maxUnindexedMessages;
  let positions = isShort ? buildIndex(from) : getIndex(from);
  const longer = cleared < 0 && !isShort ? tryAppend<M>(from, all, positions) : undefined;
  if (longer) {
    cacheIndex(longer, positions);
    return longer;
  }
  const next = from.slice();
  const find = (id: string): number | undefined => {
    const at = positions.get(id);
    if (at === undefined || next[at]?.id === id) return at;
    positions = buildIndex(next);
    return positions.get(id);
  };
  const removed = new Set<number>();
  for (let index = cleared + 1; index < all.length; index++) {
    const entry = all[index]!;
    if (isRemoval(entry)) {
      const at = find(entry.__remove__);
      if (at === undefined) throw unknownId(entry.__remove__, index);
      removed.add(at);
      continue;
    }
    const id = idOf(entry, index);
    const at = id === undefined ? undefined : find(id);
    if (at !== undefined) {
      next[at] = entry;
      removed.delete(at);
      continue;
    }
    if (id !== undefined) positions.set(id, next.length);
    next.push(entry);
  }
  if (removed.size > 0) return next.filter((_message, index) => !removed.has(index));
  if (!isShort) cacheIndex(next, positions);
  return next;
}

/**
 * Gives an ID to each plain-object message that lacks one. IDs prevent duplicates when a subgraph returns the
 * conversation to its parent, and let callers remove messages. Class instances are left unchanged.
 */
export function fillMissingIds(update: unknown, next: () => string): unknown {
  if (!hasMissingIds(update)) return update;
  if (!Array.isArray(update)) return { ...(update as object), id: next() };
  return update.map((entry) => (needsId(entry) ? { ...entry, id: next() } : entry));
}

export function hasMissingIds(update: unknown): boolean {
  return Array.isArray(update) ? update.some(needsId) : needsId(update);
}

function needsId(entry: unknown): entry is object {
  if (typeof entry !== "object" || entry === null || isRemoval(entry)) return false;
  const { id } = entry as WithId;
  return (id === undefined || id === null) && localPrototypeOf(entry) === Object.prototype;
}

// A registered symbol, because a globally installed worker runs graphs that import the project's copy of this package.
const reducerTag = Symbol.for("agentmatic.messagesReducer");
registerMessagesReducer(messagesReducer);

/** Registers a wrapper of `messagesReducer`, so that its channels are also treated as message channels. */
export function registerMessagesReducer<Reducer extends object>(reducer: Reducer): Reducer {
  return Object.defineProperty(reducer, reducerTag, { value: true });
}

export function isMessagesChannel(channel: Channel<unknown, unknown> | undefined): boolean {
  return channel?.reduce !== undefined && Object.hasOwn(channel.reduce, reducerTag);
}

/** Returns true if the update only adds messages with new, distinct IDs. Quadratic, so meant for short lists. */
function areNew(from: readonly WithId[], update: readonly (WithId | RemoveMessage)[]): boolean {
  for (let index = 0; index < update.length; index++) {
    const entry = update[index];
    if (typeof entry !== "object" || entry === null || isRemoval(entry)) return false;
    const { id } = entry;
    if (id === undefined || id === null) continue;
    if (typeof id !== "string") return false;
    for (let at = 0; at < from.length; at++) if (from[at]?.id === id) return false;
    for (let at = 0; at < index; at++) if ((update[at] as WithId).id === id) return false;
  }
  return true;
}

/** Equivalent to `concat`, but ten times faster for short arrays. */
function concatShort<M>(from: readonly M[], more: readonly M[]): readonly M[] {
  const all = new Array<M>(from.length + more.length);
  for (let index = 0; index < from.length; index++) all[index] = from[index]!;
  for (let index = 0; index < more.length; index++) all[from.length + index] = more[index]!;
  return all;
}

/** Handles an append-only update with a single array copy. Returns undefined for other updates. */
function tryAppend<M extends WithId>(
  from: readonly M[],
  update: readonly (M | RemoveMessage)[],
  positions: Map<string, number>,
): readonly M[] | undefined {
  return isAddition(update, positions, from.length) ? from.concat(update) : undefined;
}

/** Returns true if the update only adds new messages. Records their positions as a side effect. */
function isAddition<M extends WithId>(
  update: readonly (M | RemoveMessage)[],
  positions: Map<string, number>,
  length: number,
): update is readonly M[] {
  for (let index = 0; index < update.length; index++) {
    const entry = update[index]!;
    if (isRemoval(entry)) return false;
    const id = idOf(entry, index);
    if (id === undefined) continue;
    if (positions.has(id)) return false;
    positions.set(id, length + index);
  }
  return true;
}

/** The LangGraph.js aliases of {@link messagesReducer}. */
export const addMessages: typeof messagesReducer = messagesReducer;
/** A LangGraph.js alias of `messagesReducer`. */
export const messagesStateReducer: typeof messagesReducer = messagesReducer;

function listOf<T>(given: T | readonly T[]): readonly T[] {
  return Array.isArray(given) ? given : [given as T];
}

function getIndex(list: readonly WithId[]): Map<string, number> {
  const found = messageIndexes.get(list);
  return found && hasSameItems(list, found.items) ? found.positions : cacheIndex(list, buildIndex(list));
}

function cacheIndex(list: readonly WithId[], positions: Map<string, number>): Map<string, number> {
  messageIndexes.set(list, { positions, items: list.slice() });
  return positions;
}

function hasSameItems(list: readonly WithId[], items: readonly WithId[]): boolean {
  return list.length === items.length && items.every((item, index) => item === list[index]);
}

function buildIndex(list: readonly WithId[]): Map<string, number> {
  const positions = new Map<string, number>();
  for (let index = 0; index < list.length; index++) {
    const id = list[index]?.id;
    if (typeof id === "string") positions.set(id, index);
  }
  return positions;
}

function idOf(entry: unknown, index: number): string | undefined {
  if (typeof entry !== "object" || entry === null) throw invalid(`messages[${index}]`, "must be a message object");
  const { id } = entry as { readonly id?: unknown };
  if (id === undefined || id === null) return undefined;
  if (typeof id !== "string") throw invalid(`messages[${index}].id`, "must be a string");
  return id;
}

function unknownId(id: string, index: number): Error {
  return invalid(`messages[${index}]`, `there is no message with the id "${id}" to remove`);
}

/** Creates a channel that merges messages of any shape with {@link messagesReducer}. */
export function messagesChannel<M extends WithId>(): Channel<readonly M[], MessagesOf<M>> {
  return Annotation<readonly M[], MessagesOf<M>>({ reducer: messagesReducer<M>, default: () => [] });
}

/** A state definition with a `messages` channel. Spread its `spec` to add more channels. */
export const MessagesAnnotation: AnnotationRoot<{
  readonly messages: Channel<readonly Message[], MessagesOf<Message>>;
}> = Annotation.Root({ messages: messagesChannel<Message>() });
