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

/** The invokes that have one `writer`: nearly always a single one. */
interface Handed {
  /** By their `control`, and thread. */
  readonly own: WeakMap<object, Map<string, Writer>>;
  /** By thread, for a graph that its node has given another `control`. */
  readonly any: Map<string, Writer>;
}

/**
 * An invoke has no name of its own, but each of its loops makes a metadata object that all of the loop's calls carry, and
 * hands a `writer` function and a `control` down to the graphs that its nodes call. It makes those that its caller has not
 * given, so the two together are its own where one is shared with other invokes.
 */
export class Writers {
  /** By the metadata object of an invoke's outermost loop. */
  readonly #loops: WeakMap<object, Writer> = new WeakMap();
  /** For the graphs inside: by what an invoke hands down. */
  readonly #invokes: WeakMap<object, Handed> = new WeakMap();
  readonly #direct: Map<string, Writer> = new Map();
  readonly #reads: Map<string, Seen> = new Map();

  /** True where the call comes from a loop that is about to begin on a thread: it has no writer yet. */
  begins(config: RunnableConfig, ns: string): boolean {
    const { metadata } = config;
    return ns === "" && isOfLoop(config) && metadata !== undefined && !this.#loops.has(metadata);
  }

  begin(config: RunnableConfig, threadId: string, writer: Writer): void {
    this.#loops.set(config.metadata!, writer);
    if (!this.#threads(config)?.has(threadId)) this.#hand(config, threadId, writer);
  }

  /** The writer of the invoke that calls; undefined for a call of no invoke's. */
  of(config: RunnableConfig, ns: string, threadId: string): Writer | undefined {
    const own = config.metadata && this.#loops.get(config.metadata);
    if (own) return own;
    if (ns === "") return undefined;
    return this.#threads(config)?.get(threadId) ?? this.#handed(config)?.any.get(threadId);
  }

  /** From now on graphs inside of the invoke write as this loop does. */
  wrote(config: RunnableConfig, threadId: string, writer: Writer): void {
    if (config.metadata && this.#loops.get(config.metadata) === writer) this.#hand(config, threadId, writer);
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

  #handed(config: RunnableConfig): Handed | undefined {
    const [token] = tokensOf(config);
    return token && this.#invokes.get(token);
  }

  #threads(config: RunnableConfig): Map<string, Writer> | undefined {
    return this.#handed(config)?.own.get(tokensOf(config).at(-1)!);
  }

  #hand(config: RunnableConfig, threadId: string, writer: Writer): void {
    const [token, control = token] = tokensOf(config);
    if (!token || !control) return;
    const handed: Handed = this.#invokes.get(token) ?? { own: new WeakMap(), any: new Map() };
    this.#invokes.set(token, handed);
    handed.own.set(control, (handed.own.get(control) ?? new Map<string, Writer>()).set(threadId, writer));
    handed.any.delete(threadId);
    handed.any.set(threadId, writer);
    drop(handed.any, directMax);
  }
}

/** False for an edit, and for code that uses the checkpointer by itself. */
export function isOfLoop(config: RunnableConfig): boolean {
  return tokensOf(config).length > 0;
}

function keyOf(edit: Edit): string {
  return JSON.stringify(edit);
}

function tokensOf({ writer, control }: LoopConfig): readonly object[] {
  return [writer, control].filter(
    (token) => (typeof token === "object" && token !== null) || typeof token === "function",
  );
}

function drop(kept: Map<string, unknown>, max: number): void {
  for (const oldest of kept.keys()) {
    if (kept.size <= max) return;
    kept.delete(oldest);
  }
}
