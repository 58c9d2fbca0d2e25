import type { RunnableConfig } from "@langchain/core/runnables";
import type { Checkpoint } from "../../../src/storage/checkpoint/saver.ts";
import { createLruCache, type LruCache } from "../../../src/util/create-lru-cache.ts";
import type { ExpectedHead } from "./claim-thread.ts";
import type { InvocationWriter } from "./invocation-writer.ts";

/** Cache limits for direct writers, which serve calls outside any invocation, and for recorded checkpoint reads. */
const maxDirectWriters = 1_000;
const maxRecordedReads = 10_000;

/** Identifies a state update. For a copy, `parentId` is the parent of the copied checkpoint. */
type StateUpdateKey = readonly [threadId: string, ns: string, parentId: string | null, isCopy: boolean];

/** The fields that LangGraph's execution loop adds to the caller's config. */
interface LoopConfig extends RunnableConfig {
  readonly writer?: unknown;
  readonly control?: unknown;
}

/** The invocations that share one `config.writer` function. There is almost always just one. */
interface InvocationGroup {
  /** Keyed by `config.control`, then by thread ID. */
  readonly byControl: WeakMap<object, Map<string, InvocationWriter>>;
  /** The fallback for a subgraph whose node passed it a different `control`. */
  readonly byThread: LruCache<InvocationWriter>;
}

/**
 * Finds the writer that a checkpointer call belongs to.
 *
 * Invocations have no ID, so they are recognized by object identity. Each LangGraph loop passes one metadata object
 * with all of its calls, and hands a `writer` function and a `control` to its subgraphs. LangGraph creates whichever of
 * those the caller omits, so the pair is unique even if one of them is shared between invocations.
 */
export class InvocationWriterRegistry {
  /** Keyed by the metadata object of an invocation's root loop. */
  readonly #loops: WeakMap<object, InvocationWriter> = new WeakMap();
  /** Finds a subgraph's writer by the `config.writer` function that it inherits from the root invocation. */
  readonly #groups: WeakMap<object, InvocationGroup> = new WeakMap();
  readonly #direct: LruCache<InvocationWriter> = createLruCache(maxDirectWriters);
  readonly #reads: LruCache<ExpectedHead> = createLruCache(maxRecordedReads);

  /** Returns true if the call comes from a root loop that has no writer yet. */
  isNewInvocation(config: RunnableConfig, ns: string): boolean {
    const { metadata } = config;
    return ns === "" && isLoopCall(config) && metadata !== undefined && !this.#loops.has(metadata);
  }

  register(config: RunnableConfig, threadId: string, writer: InvocationWriter): void {
    this.#loops.set(config.metadata!, writer);
    if (!this.#writersByThread(config)?.has(threadId)) this.#shareWithSubgraphs(config, threadId, writer);
  }

  /** Returns the calling invocation's writer, or undefined for a call outside any invocation. */
  find(config: RunnableConfig, ns: string, threadId: string): InvocationWriter | undefined {
    const loopWriter = config.metadata && this.#loops.get(config.metadata);
    if (loopWriter) return loopWriter;
    if (ns === "") return undefined;
    return this.#writersByThread(config)?.get(threadId) ?? this.#groupOf(config)?.byThread.get(threadId);
  }

  /** Routes the invocation's subgraphs to this writer, after its root loop has written with it. */
  recordWrite(config: RunnableConfig, threadId: string, writer: InvocationWriter): void {
    if (config.metadata && this.#loops.get(config.metadata) === writer)
      this.#shareWithSubgraphs(config, threadId, writer);
  }

  directWriter(threadId: string, make: () => InvocationWriter): InvocationWriter {
    const writer = this.#direct.get(threadId) ?? make();
    this.#direct.set(threadId, writer);
    return writer;
  }

  holdsDirect(threadId: string): boolean {
    return this.#direct.get(threadId)?.holdsClaim ?? false;
  }

  forgetDirect(threadId: string): void {
    this.#direct.delete(threadId);
  }

  /**
   * Records a read outside any invocation. Only the checkpoint links a state update's read to its write, so the latest
   * read of that checkpoint sets the expected head. A read by ID signals a deliberate fork, and accepts any head.
   */
  recordRead({ threadId, ns, checkpointId, parentId }: Checkpoint, isById: boolean): void {
    const expected: ExpectedHead = isById ? { at: "any" } : { at: "checkpoint", ns, checkpointId };
    for (const key of [keyOf([threadId, ns, checkpointId, false]), keyOf([threadId, ns, parentId, true])]) {
      this.#reads.set(key, expected);
    }
  }

  /** Returns the head that a state update expects, if its read is still recorded. */
  expectedHeadFor(...update: StateUpdateKey): ExpectedHead | undefined {
    return this.#reads.get(keyOf(update));
  }

  #groupOf(config: RunnableConfig): InvocationGroup | undefined {
    const [token] = tokensOf(config);
    return token && this.#groups.get(token);
  }

  #writersByThread(config: RunnableConfig): Map<string, InvocationWriter> | undefined {
    return this.#groupOf(config)?.byControl.get(tokensOf(config).at(-1)!);
  }

  #shareWithSubgraphs(config: RunnableConfig, threadId: string, writer: InvocationWriter): void {
    const [token, control = token] = tokensOf(config);
    if (!token || !control) return;
    const group: InvocationGroup = this.#groups.get(token) ?? {
      byControl: new WeakMap(),
      byThread: createLruCache(maxDirectWriters),
    };
    this.#groups.set(token, group);
    group.byControl.set(
      control,
      (group.byControl.get(control) ?? new Map<string, InvocationWriter>()).set(threadId, writer),
    );
    group.byThread.set(threadId, writer);
  }
}

/** Returns false for state updates and for code that calls the checkpointer directly. */
export function isLoopCall(config: RunnableConfig): boolean {
  return tokensOf(config).length > 0;
}

function keyOf(update: StateUpdateKey): string {
  return JSON.stringify(update);
}

function tokensOf({ writer, control }: LoopConfig): readonly object[] {
  return [writer, control].filter(
    (token) => (typeof token === "object" && token !== null) || typeof token === "function",
  );
}
