/**
 * The events that a run streams. Committed events carry a commit number and can be rebuilt from the store. Provisional
 * events precede the commit and are retracted if their attempt is lost (docs/internals/protocol.md, P16).
 */

/**
 * Committed: `values` (the whole state after a superstep), `updates` (what each node wrote), `checkpoints`.
 * Provisional: `messages` (tokens), `custom` (what a node sent itself), `tasks` (began, ended).
 */
export type EventKind = "values" | "updates" | "messages" | "custom" | "tasks" | "checkpoints" | NoticeKind;

/**
 * Events about the stream itself, which readers get without asking.
 * `retract`: provisional events of lower epochs are void. `gap`: provisional events before this one may be missing.
 */
export type NoticeKind = "retract" | "gap";

export const eventKinds: readonly EventKind[] = [
  "values",
  "updates",
  "messages",
  "custom",
  "tasks",
  "checkpoints",
  "retract",
  "gap",
];

export const provisionalKinds: readonly EventKind[] = ["messages", "custom", "tasks"];

export function isNotice(kind: EventKind): kind is NoticeKind {
  return kind === "retract" || kind === "gap";
}

export function hasProvisionalKind(kinds: readonly EventKind[]): boolean {
  return kinds.some((kind) => provisionalKinds.includes(kind));
}

/** The most unread event bytes per run or link. Each event counts as its data plus an estimated overhead. */
export const maxUnreadBytes: number = 32 * 1024 * 1024;
export const eventOverheadBytes = 200;

export interface RunEvent {
  readonly runId: string;
  readonly kind: EventKind;
  readonly epoch: number;
  readonly attempt: number;
  /** The commit's number on the thread; 0 for provisional events. */
  readonly seq: number;
  readonly ns: string;
  readonly node: string;
  readonly taskId: string;
  /** False for a committed event whose commit may still be lost (durability `async` and `exit`). */
  readonly durable?: false;
  /** True for an update that an earlier run streamed before a parallel task interrupted or failed. */
  readonly cached?: true;
  /** The payload, encoded by the state codec. */
  readonly data: Uint8Array;
  /** Set only between a worker and a feed. `data` is then a template: see `packed-model-tokens.ts`. */
  readonly tokens?: PackedTokens;
  /** Set inside a worker on an event that its token window must not hold, because its producer has applied that window. */
  readonly isPaced?: true;
  /** Set on the provisional events that a worker can replay. A packed event has the stamp of its last token. */
  readonly stamp?: EventStamp;
}

/** Identifies a provisional event in the same way at every coordinator. */
export interface EventNumber {
  readonly epoch: number;
  /** Increases within an epoch, starting at 1. */
  readonly index: number;
}

export interface EventStamp extends EventNumber {
  /** The last commit before the event, which orders it among events that are rebuilt from the store. */
  readonly afterSeq: number;
}

export function isLater(a: EventNumber, b: EventNumber | undefined): boolean {
  return !b || (a.epoch === b.epoch ? a.index > b.index : a.epoch > b.epoch);
}

export interface PackedTokens {
  /** The byte of the template at which a token is inserted. */
  readonly offset: number;
  /** Each token as a line break followed by the contents of a JSON string. */
  readonly text: string;
}

/** LangChain code tags a runnable with this to keep its events from end users. */
export const hiddenTag = "langsmith:hidden";
