/** Any saver of ours as a checkpointer of LangGraph.js, with the fences that its own checkpointers lack. */
import type { RunnableConfig } from "@langchain/core/runnables";
import {
  BaseCheckpointSaver,
  type ChannelVersions,
  type Checkpoint,
  type CheckpointListOptions,
  type CheckpointMetadata,
  type CheckpointTuple,
  type DeltaChannelHistory,
  getCheckpointId,
  type PendingWrite,
  type SerializerProtocol,
} from "@langchain/langgraph-checkpoint";
import { releaseAfterMsDefault } from "../../src/checkpoint/left-claims.ts";
import type { Saver } from "../../src/checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { type Ports, sleep, systemPorts, type Timers } from "../../src/ports.ts";
import type { ResidencyRule } from "../../src/run/record.ts";
import { environment } from "../_shared/environment.ts";
import type { Seen } from "./claim.ts";
import { deltaHistory, HandedOut } from "./delta.ts";
import { type Known, knownOf, prepare, written } from "./entry.ts";
import { guarded } from "./guarded.ts";
import { copy, deleteRuns, type Keeper, pruneThread, removeThread } from "./history.ts";
import { listTuples } from "./list.ts";
import { storedNs, storedThread } from "./names.ts";
import { migrated, tupleOf } from "./tuple.ts";
import { Writer } from "./writer.ts";
import { isOfLoop, Writers } from "./writers.ts";
import { indexed, rowsOf } from "./writes.ts";

export interface AgentmaticSaverOptions {
  /** What makes bytes of values. Default: LangGraph's own. */
  readonly serde?: SerializerProtocol;
  /** Milliseconds without a write after which an invoke gives its claim back; it goes on all the same. Default 10,000. */
  readonly releaseAfterMs?: number;
  readonly ports?: Ports;
  /**
   * Where this process is, for threads with a residency rule; `AGENTMATIC_REGION` if not given. Unknown lies outside of
   * every rule.
   */
  readonly region?: string;
  /** For a graph on a worker: the invoke that this saver is for. */
  readonly invoke?: Invoke;
}

export interface Invoke {
  /** Names its claims. */
  readonly label: string;
  /** The thread's last commit when the invoke was decided on; whatever is read later does not count. */
  readonly base: string | null;
  readonly residency?: ResidencyRule;
}

/** Writes of older invokes that a new one waits for, one after the other; one that is alive may have more. */
const settleRoundsMax = 5;

/** A claim that nobody gives back must not keep a process alive: the next invoke takes it. */
const idleTimers: Timers = {
  after(delayMs, run) {
    const handle: unknown = setTimeout(run, delayMs);
    if (typeof handle === "number") deno?.unrefTimer?.(handle);
    else (handle as { unref?(): void }).unref?.();
    return () => clearTimeout(handle as Parameters<typeof clearTimeout>[0]);
  },
};

/** Whose timers are numbers. */
const deno = (globalThis as { readonly Deno?: { unrefTimer?(handle: number): void } }).Deno;

/**
 * A LangGraph.js checkpointer over any saver: `graph.compile({ checkpointer: new AgentmaticSaver(saver) })`.
 *
 * Of two live invokes on one thread the newer goes on and the other is told `FencedOut` at its next write: what either
 * has written stays as it is. The saver is the caller's: `setup()` it before, and close it after.
 */
export class AgentmaticSaver extends BaseCheckpointSaver {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #idle: Ports;
  readonly #owner: string;
  readonly #releaseAfterMs: number;
  readonly #invoke: Invoke | undefined;
  readonly #writers: Writers = new Writers();
  readonly #handedOut: HandedOut = new HandedOut();
  readonly #held: Set<Writer> = new Set();

  constructor(saver: Saver, options: AgentmaticSaverOptions = {}) {
    super(options.serde);
    const { region = environment().AGENTMATIC_REGION ?? "", invoke } = options;
    this.#ports = options.ports ?? systemPorts;
    // A worker has seen to it before it began.
    this.#saver = invoke ? saver : guarded(saver, region, this.#ports);
    this.#idle = options.ports ?? { ...systemPorts, timers: idleTimers };
    this.#owner = this.#ports.ids.next();
    this.#invoke = options.invoke;
    this.#releaseAfterMs = options.releaseAfterMs ?? releaseAfterMsDefault;
    if (!(this.#releaseAfterMs > 0)) throw invalid("releaseAfterMs", "must be above 0");
  }

  async getTuple(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    const { thread_id: threadId, checkpoint_ns: givenNs } = config.configurable ?? {};
    if (threadId === undefined) return undefined;
    const thread = storedThread(threadId);
    const ns = storedNs(givenNs);
    const wanted = getCheckpointId(config) || undefined;
    const begins = this.#writers.begins(config, ns);
    if (begins)
      this.#writers.begin(config, thread, this.#writer(thread, await this.#seen(thread, wanted), runOf(config)));
    const found = await this.#saver.get(thread, ns, wanted);
    if (!found) return undefined;
    const known = knownOf(found.checkpoint);
    const writer = this.#writers.of(config, ns, thread);
    writer?.learn(ns, known);
    if (!writer) this.#writers.read(found.checkpoint, wanted !== undefined);
    else if (writer.isFork && wanted !== undefined) writer.keep(found.writes);
    const tuple = await tupleOf(found, known, this.serde);
    this.#handedOut.note(tuple.config);
    return await migrated(tuple, found, this.#saver, this);
  }

  async *list(config: RunnableConfig, options: CheckpointListOptions = {}): AsyncGenerator<CheckpointTuple> {
    for await (const tuple of listTuples(this.#saver, this, config, options)) {
      this.#handedOut.note(tuple.config);
      yield tuple;
    }
  }

  async put(
    config: RunnableConfig,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<RunnableConfig> {
    const { threadId, thread, ns, checkpointNs } = placeOf(config);
    const parentId: string | null = config.configurable?.checkpoint_id ?? null;
    const prepared = await prepare(checkpoint, metadata, newVersions, this.serde);
    const [writer, seen] = this.#writerOf(config, thread, ns, parentId, prepared.isCopy);
    await this.#told(thread, writer, async () => {
      let known: Known | undefined;
      await writer.put(async ({ seq, runId }) => {
        const parent = parentId === null ? undefined : await this.#known(writer, thread, ns, parentId);
        const place = { ns, parentId, runId, atMs: this.#ports.clock.wallMs() };
        const made = await written(prepared, place, seq, parent, this.serde);
        known = made.known;
        return made.checkpoint;
      }, seen);
      if (known) writer.learn(ns, known);
      this.#writers.wrote(config, thread, writer);
    });
    return { configurable: { thread_id: threadId, checkpoint_ns: checkpointNs, checkpoint_id: checkpoint.id } };
  }

  async putWrites(config: RunnableConfig, writes: PendingWrite[], taskId: string, taskPath = ""): Promise<void> {
    const { thread, ns } = placeOf(config);
    const checkpointId: unknown = config.configurable?.checkpoint_id;
    if (typeof checkpointId !== "string" || checkpointId === "") throw invalid("checkpoint_id", "is missing");
    const rows = rowsOf({ ns, checkpointId, taskId, path: taskPath }, await indexed(writes, this.serde));
    if (rows.length === 0) return;
    const [writer, seen] = this.#writerOf(config, thread, ns, checkpointId);
    await this.#told(thread, writer, async () => {
      await writer.putWrites(rows, seen);
      this.#writers.wrote(config, thread, writer);
    });
  }

  /** Ends an invoke that is still at it: it is told `FencedOut`. */
  async deleteThread(threadId: string): Promise<void> {
    const thread = storedThread(threadId);
    this.#writers.forgetDirect(thread);
    await removeThread(this.#saver, thread);
  }

  /**
   * Copies a thread with its history onto one that has none. Throws `AlreadyExists`, `NotFound`, and `ResidencyViolation`
   * for a thread of another zone.
   */
  async copyThread(sourceThreadId: string, targetThreadId: string): Promise<void> {
    await this.release(sourceThreadId);
    await copy(this.#saver, storedThread(sourceThreadId), storedThread(targetThreadId), this.#ports);
  }

  /**
   * `keep_latest`: each thread's newest checkpoints stay, and what a `DeltaChannel` in them is rebuilt from; nothing else.
   * `delete`: nothing does. Throws `ThreadBusy` while an invoke has the thread.
   */
  async prune(threadIds: readonly string[], options: { strategy?: "keep_latest" | "delete" } = {}): Promise<void> {
    const { strategy = "keep_latest" } = options;
    if (strategy !== "keep_latest" && strategy !== "delete") {
      throw invalid("strategy", 'must be "keep_latest" or "delete"');
    }
    for (const threadId of threadIds) {
      if (strategy === "delete") await this.deleteThread(threadId);
      else {
        await this.release(threadId);
        await pruneThread(this.#keeper, storedThread(threadId));
      }
    }
  }

  /**
   * Removes what the invokes of these ids wrote (`metadata.run_id`, as LangGraph's servers set it), but for what their
   * threads stand on. An invoke from whose writes a later checkpoint's `DeltaChannel` is rebuilt stays as it is.
   */
  async deleteForRuns(runIds: readonly string[]): Promise<void> {
    await this.release();
    for (const runId of runIds) await deleteRuns(this.#keeper, runId);
  }

  override async getDeltaChannelHistory(options: {
    config: RunnableConfig;
    channels: string[];
  }): Promise<Record<string, DeltaChannelHistory>> {
    const { config, channels } = options;
    return await deltaHistory(this.#saver, this.serde, config, channels, this.#handedOut.has(config));
  }

  /** Gives all claims back, or a thread's, that are still held by invokes which are over. Invokes that are not go on. */
  async release(threadId?: string): Promise<void> {
    const thread = threadId === undefined ? undefined : storedThread(threadId);
    await Promise.all(this.#holding(thread).map((writer) => writer.release()));
  }

  get #keeper(): Keeper {
    const [saver, ports, releaseAfterMs] = [this.#saver, this.#ports, this.#releaseAfterMs];
    return { saver, ports, releaseAfterMs, serde: this.serde };
  }

  /**
   * Asked before the checkpoint is read: what is written in between must not count as seen. An invoke on an older checkpoint
   * than the current one makes a fork of it.
   */
  async #seen(thread: string, wanted: string | undefined): Promise<Seen> {
    await this.#settled(thread);
    if (this.#invoke) return { at: "read", commitId: this.#invoke.base };
    const head = await this.#saver.head(thread);
    if (wanted !== undefined && wanted !== head?.checkpointId) return { at: "any" };
    return { at: "read", commitId: head?.commitId ?? null };
  }

  /** An invoke that was aborted, or whose stream was left, ends before its last writes do: they are not another's. */
  async #settled(thread: string): Promise<void> {
    for (let round = 0; round < settleRoundsMax; round++) {
      const waited = await Promise.all(this.#holding(thread).map((writer) => writer.settled()));
      if (!waited.includes(true)) return;
      // LangGraph gives an invoke's next checkpoint once the one before it is there.
      await sleep(this.#ports.timers, 0);
    }
  }

  #holding(thread: string | undefined): Writer[] {
    return [...this.#held].filter((writer) => thread === undefined || writer.threadId === thread);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  #writerOf(
    config: RunnableConfig,
    thread: string,
    ns: string,
    parentId: string | null,
    isCopy = false,
  ): readonly [Writer, Seen | undefined] {
    const own = this.#writers.of(config, ns, thread);
    if (own) return [own, undefined];
    const holds = this.#writers.holdsDirect(thread);
    // Of a graph inside of one that has another checkpointer nothing tells where it began.
    const isFree = ns !== "" && isOfLoop(config);
    const read: Seen | undefined = isFree ? { at: "any" } : this.#writers.seenBy(thread, ns, parentId, isCopy);
    const seen = read ?? unread(ns, parentId, holds);
    if (!holds) this.#writers.forgetDirect(thread);
    return [this.#writers.direct(thread, () => this.#writer(thread, seen ?? { at: "any" }, runOf(config))), seen];
  }

  #writer(threadId: string, seen: Seen, runId: string | undefined): Writer {
    const { label = runId, residency } = this.#invoke ?? {};
    return new Writer({
      saver: this.#saver,
      ports: this.#ports,
      timers: this.#idle.timers,
      threadId,
      owner: this.#owner,
      seen,
      releaseAfterMs: this.#releaseAfterMs,
      held: this.#held,
      ...(label === undefined ? {} : { label }),
      ...(residency ? { residency } : {}),
    });
  }

  async #told(thread: string, writer: Writer, body: () => Promise<void>): Promise<void> {
    try {
      await body();
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "FencedOut") && !writer.holds) this.#writers.forgetDirect(thread);
      throw thrown;
    }
  }

  async #known(writer: Writer, thread: string, ns: string, checkpointId: string): Promise<Known | undefined> {
    const known = writer.known(ns, checkpointId);
    if (known) return known;
    const found = await this.#saver.get(thread, ns, checkpointId);
    return found && knownOf(found.checkpoint);
  }
}

/** What a write of no invoke has seen whose read is not known: the checkpoint that it names. `holds`: it follows others. */
function unread(ns: string, parentId: string | null, holds: boolean): Seen | undefined {
  if (parentId !== null || !holds) return { at: "checkpoint", ns, checkpointId: parentId };
  return ns === "" ? undefined : { at: "any" };
}

const runIdPattern = /^[\w.-]{1,100}$/;

/** LangGraph's servers name their runs; elsewhere an invoke has no id. */
function runOf({ metadata, configurable }: RunnableConfig): string | undefined {
  return [metadata?.run_id, configurable?.run_id].find((id) => typeof id === "string" && runIdPattern.test(id));
}

function placeOf(config: RunnableConfig): { threadId: string; thread: string; ns: string; checkpointNs: string } {
  const { thread_id: threadId, checkpoint_ns: checkpointNs = "" } = config.configurable ?? {};
  if (threadId === undefined) throw invalid("thread_id", "is missing: set configurable.thread_id");
  return { threadId, thread: storedThread(threadId), ns: storedNs(checkpointNs), checkpointNs };
}
