/** Which writer a call of LangGraph's belongs to. */
import type { RunnableConfig } from "@langchain/core/runnables";
import type { Checkpoint } from "../../src/checkpoint/saver.ts";
import type { Seen } from "./claim.ts";
import type { Writer } from "./writer.ts";

/** Threads written from outside of any invoke, and reads of checkpoints, that are remembered. */
const directMax = 1_000;
const readsMax = 10_000;

/** A copy names the parent of what it copies. */
type Edit = readonly [threadId: string, ns: string, parentId: string | null, isCopy: boolean];

/** What a loop of LangGraph's puts into a config beside what the caller gave. */
interface LoopConfig extends RunnableConfig {
  readonly writer?: unknown;
  readonly control?: unknown;
}

/**
 * An invoke has no name of its own, but each of its loops makes a metadata object that all of the loop's calls carry, and
 * hands one `writer` function (or `control`) down to the graphs that its nodes call.
 */
export class Writers {
  /** By the metadata object of an invoke's outermost loop. */
  readonly #loops: WeakMap<object, Writer> = new WeakMap();
  /** For the graphs inside: by what an invoke hands down, and thread. */
  readonly #invokes: WeakMap<object, Map<string, Writer>> = new WeakMap();
  readonly #direct: Map<string, Writer> = new Map();
  readonly #reads: Map<string, Seen> = new Map();

  /** True where the call comes from a loop that is about to begin on a thread: it has no writer yet. */
  begins(config: RunnableConfig, ns: string): boolean {
    const { metadata } = config;
    return ns === "" && isOfLoop(config) && metadata !== undefined && !this.#loops.has(metadata);
  }

  begin(config: RunnableConfig, threadId: string, writer: Writer): void {
    this.#loops.set(config.metadata!, writer);
    const threads = this.#threads(config);
    if (threads && !threads.has(threadId)) threads.set(threadId, writer);
  }

  /** The writer of the invoke that calls; undefined for a call of no invoke's. */
  of(config: RunnableConfig, ns: string, threadId: string): Writer | undefined {
    const own = config.metadata && this.#loops.get(config.metadata);
    if (own) return own;
    return ns === "" ? undefined : this.#threads(config)?.get(threadId);
  }

  /** From now on graphs inside of the invoke write as this loop does. */
  wrote(config: RunnableConfig, threadId: string, writer: Writer): void {
    if (config.metadata && this.#loops.get(config.metadata) === writer) this.#threads(config)?.set(threadId, writer);
  }

  direct(threadId: string, make: () => Writer): Writer {
    const writer = this.#direct.get(threadId) ?? make();
    this.#direct.delete(threadId);
    this.#direct.set(threadId, writer);
    drop(this.#direct, directMax);
    return writer;
  }

  holdsDirect(threadId: string): boolean {
    return this.#direct.get(threadId)?.holds ?? false;
  }

  forgetDirect(threadId: string): void {
    this.#direct.delete(threadId);
  }

  /**
   * An edit's read and its write have nothing in common but the checkpoint: the last read of that decides. By its id, to build
   * on it is meant wherever the thread stands.
   */
  read({ threadId, ns, checkpointId, parentId }: Checkpoint, isById: boolean): void {
    const seen: Seen = isById ? { at: "any" } : { at: "checkpoint", ns, checkpointId };
    for (const key of [keyOf([threadId, ns, checkpointId, false]), keyOf([threadId, ns, parentId, true])]) {
      this.#reads.delete(key);
      this.#reads.set(key, seen);
    }
    drop(this.#reads, readsMax);
  }

  /** What an edit has seen, if its read is remembered. */
  seenBy(...edit: Edit): Seen | undefined {
    return this.#reads.get(keyOf(edit));
  }

  #threads(config: RunnableConfig): Map<string, Writer> | undefined {
    const token = tokenOf(config);
    if (!token) return undefined;
    const threads = this.#invokes.get(token) ?? new Map<string, Writer>();
    this.#invokes.set(token, threads);
    return threads;
  }
}

/** False for an edit, and for code that uses the checkpointer by itself. */
export function isOfLoop(config: RunnableConfig): boolean {
  return tokenOf(config) !== undefined;
}

function keyOf(edit: Edit): string {
  return JSON.stringify(edit);
}

function tokenOf(config: LoopConfig): object | undefined {
  for (const token of [config.writer, config.control]) {
    if ((typeof token === "object" && token !== null) || typeof token === "function") return token;
  }
  return undefined;
}

function drop(kept: Map<string, unknown>, max: number): void {
  for (const oldest of kept.keys()) {
    if (kept.size <= max) return;
    kept.delete(oldest);
  }
}
