/** Adapts any saver to the LangGraph.js checkpointer interface, and adds fencing between concurrent invocations. */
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
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { type Ports, sleep, systemPorts, type Timers } from "../../../src/ports.ts";
import type { ResidencyRule } from "../../../src/run/run-record.ts";
import { defaultReleaseAfterMs } from "../../../src/storage/checkpoint/langgraph/abandoned-thread-claims.ts";
import { encodeNamespace } from "../../../src/storage/checkpoint/langgraph/namespace-encoding.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { environment } from "../../host/config/environment.ts";
import { buildCheckpoint, type CheckpointChannels, readChannels, serializeCheckpoint } from "../codec/checkpoint.ts";
import { migratePendingSends, storedIdOf, toCheckpointTuple } from "../codec/checkpoint-tuple.ts";
import { serializeWrites, toTaskWrites } from "../codec/pending-writes.ts";
import { toStoredThreadId } from "../codec/stored-thread-id.ts";
import type { ExpectedHead, HostedAttempt } from "./claim-thread.ts";
import { loadDeltaHistory, ReturnedCheckpoints } from "./delta-channel-history.ts";
import { type CheckpointFactory, InvocationWriter } from "./invocation-writer.ts";
import { InvocationWriterRegistry, isLoopCall } from "./invocation-writer-registry.ts";
import { listCheckpoints } from "./list-checkpoints.ts";
import { withResidencyGuard } from "./residency-guard.ts";
import {
  copyStoredThread,
  deleteRuns,
  type MaintenanceContext,
  pruneThread,
  removeThread,
} from "./thread-maintenance.ts";

/** Options for `AgentmaticSaver`. */
export interface AgentmaticSaverOptions {
  /** Serializes state values. Default: LangGraph's serializer. */
  readonly serde?: SerializerProtocol;
  /**
   * Milliseconds without a write after which an invocation releases its claim on the thread. The invocation keeps
   * running, and claims the thread again at its next write. Default: 10,000.
   */
  readonly releaseAfterMs?: number;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
  /**
   * The region of this process. Without one, threads with a residency rule cannot be accessed. Default: the
   * `AGENTMATIC_REGION` environment variable.
   */
  readonly region?: string;
  /** Set by workers: the hosted invocation that this checkpointer serves. */
  readonly invoke?: HostedInvocation;
}

export interface HostedInvocation {
  /** Identifies the invocation in the run IDs of its claims. */
  readonly label: string;
  /**
   * The thread's last commit when the worker prepared the invocation. Any later commit by another writer fences it out.
   */
  readonly base: string | null;
  /** Whether the invocation starts from a checkpoint other than the latest. */
  readonly isFork?: boolean;
  readonly residency?: ResidencyRule;
  /** @internal */
  readonly holder?: HostedAttempt;
}

/** How many consecutive writes of older invocations a new one waits for. A live invocation could write forever. */
const maxWriteWaits = 5;

/**
 * Timers that do not keep the process alive. If it exits with a claim held, the next invocation takes over the claim.
 */
const unrefTimers: Timers = {
  after(delayMs, run) {
    const handle: unknown = setTimeout(run, delayMs);
    if (typeof handle === "number") deno?.unrefTimer?.(handle);
    else (handle as { unref?(): void }).unref?.();
    return () => clearTimeout(handle as Parameters<typeof clearTimeout>[0]);
  },
};

/** Deno's timer handles are numbers, so they have no `unref` method. */
const deno = (globalThis as { readonly Deno?: { unrefTimer?(handle: number): void } }).Deno;

/**
 * A LangGraph.js checkpointer backed by any saver.
 *
 * If two invocations run on one thread at once, the newer one continues and the older one fails with `FencedOut` at its
 * next write. Neither overwrites the other's checkpoints. The caller owns the saver: call `setup()` first and `close()`
 * when done.
 *
 * A checkpointer alone resumes no killed run. For that, list `fromLangGraph(graph)` in `createApp`.
 *
 * @example
 * await saver.setup();
 * const graph = langGraphBuilder.compile({ checkpointer: new AgentmaticSaver(saver) });
 * await graph.invoke(input, { configurable: { thread_id: "t1" } });
 */
export class AgentmaticSaver extends BaseCheckpointSaver {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #idlePorts: Ports;
  readonly #owner: string;
  readonly #releaseAfterMs: number;
  readonly #invoke: HostedInvocation | undefined;
  readonly #writers: InvocationWriterRegistry = new InvocationWriterRegistry();
  readonly #returnedCheckpoints: ReturnedCheckpoints = new ReturnedCheckpoints();
  readonly #activeWriters: Set<InvocationWriter> = new Set();

  constructor(saver: Saver, options: AgentmaticSaverOptions = {}) {
    super(options.serde);
    const { region = environment().AGENTMATIC_REGION ?? "", invoke } = options;
    this.#ports = options.ports ?? systemPorts;
    // A worker has already checked residency before it starts a hosted invocation.
    this.#saver = invoke ? saver : withResidencyGuard(saver, region, this.#ports);
    this.#idlePorts = options.ports ?? { ...systemPorts, timers: unrefTimers };
    this.#owner = this.#ports.ids.next();
    this.#invoke = options.invoke;
    this.#releaseAfterMs = options.releaseAfterMs ?? defaultReleaseAfterMs;
    if (!(this.#releaseAfterMs > 0))
      throw invalid("releaseAfterMs", `must be greater than 0, got ${this.#releaseAfterMs}`);
  }

  async getTuple(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    const { thread_id: threadId, checkpoint_ns: givenNs } = config.configurable ?? {};
    if (threadId === undefined) return undefined;
    const thread = toStoredThreadId(threadId);
    const ns = encodeNamespace(givenNs);
    const requestedId = getCheckpointId(config) || undefined;
    const isNewInvocation = this.#writers.isNewInvocation(config, ns);
    if (isNewInvocation)
      this.#writers.register(
        config,
        thread,
        this.#createWriter(thread, await this.#readExpectedHead(thread, requestedId), readRunId(config)),
      );
    const writer = this.#writers.find(config, ns, thread);
    // A hosted run claims while it reads, which saves a round trip and fences out earlier attempts before any node starts.
    const claimed = isNewInvocation && this.#holderOf(thread) ? writer?.claim() : undefined;
    const [found] = await Promise.all([this.#saver.get(thread, ns, requestedId), claimed]);
    if (!found) return undefined;
    const channels = readChannels(found.checkpoint);
    writer?.cacheChannels(ns, channels);
    const isFork = writer?.isFork || this.#invoke?.isFork;
    if (!writer) this.#writers.recordRead(found.checkpoint, requestedId !== undefined);
    else if (isFork && requestedId !== undefined) writer.preserveResults(found.writes);
    const tuple = await toCheckpointTuple(found, channels, this.serde);
    if (isNewInvocation) writer?.storedIds.set(tuple.checkpoint.id, storedIdOf(tuple));
    // LangGraph detects a fork by comparing checkpoint IDs, so a copy must report its own ID, not the original's.
    else if (isFork && requestedId === undefined) tuple.checkpoint.id = storedIdOf(tuple);
    this.#returnedCheckpoints.add(tuple.config);
    return await migratePendingSends(tuple, found, this.#saver, this);
  }

  async *list(config: RunnableConfig, options: CheckpointListOptions = {}): AsyncGenerator<CheckpointTuple> {
    for await (const tuple of listCheckpoints(this.#saver, this, config, options)) {
      this.#returnedCheckpoints.add(tuple.config);
      yield tuple;
    }
  }

  async put(
    config: RunnableConfig,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<RunnableConfig> {
    const { threadId, thread, ns, checkpointNs } = readLocation(config);
    const parentId: string | null = config.configurable?.checkpoint_id ?? null;
    const origin = { runId: this.#holderOf(thread)?.requestId };
    const prepared = await serializeCheckpoint(checkpoint, metadata, newVersions, this.serde, origin);
    const [writer, expected] = this.#resolveWriter(config, thread, ns, parentId, prepared.isCopy);
    await this.#dropWriterIfFenced(thread, writer, async () => {
      let channels: CheckpointChannels | undefined;
      const build: CheckpointFactory = async ({ seq, runId }) => {
        const parent = parentId === null ? undefined : await this.#loadChannels(writer, thread, ns, parentId);
        const location = { ns, parentId, runId, atMs: this.#ports.clock.wallMs() };
        const built = await buildCheckpoint(prepared, location, seq, parent, this.serde);
        channels = built.channels;
        return built.checkpoint;
      };
      const needsResults = "counters_since_delta_snapshot" in (metadata ?? {});
      await writer.put(build, { ns, expected, needsResults });
      if (channels) writer.cacheChannels(ns, channels);
      this.#writers.recordWrite(config, thread, writer);
    });
    return { configurable: { thread_id: threadId, checkpoint_ns: checkpointNs, checkpoint_id: checkpoint.id } };
  }

  async putWrites(config: RunnableConfig, writes: PendingWrite[], taskId: string, taskPath = ""): Promise<void> {
    const { thread, ns } = readLocation(config);
    const givenId: unknown = config.configurable?.checkpoint_id;
    if (typeof givenId !== "string" || givenId === "")
      throw invalid("checkpoint_id", "is missing: set configurable.checkpoint_id");
    const checkpointId = this.#writers.find(config, ns, thread)?.storedIds.get(givenId) ?? givenId;
    const rows = toTaskWrites({ ns, checkpointId, taskId, path: taskPath }, await serializeWrites(writes, this.serde));
    if (rows.length === 0) return;
    const [writer, expected] = this.#resolveWriter(config, thread, ns, checkpointId);
    await this.#dropWriterIfFenced(thread, writer, async () => {
      await writer.putWrites(rows, expected);
      this.#writers.recordWrite(config, thread, writer);
    });
  }

  /** Deletes a thread. An invocation that is still running on it fails with `FencedOut`. */
  async deleteThread(threadId: string): Promise<void> {
    const thread = toStoredThreadId(threadId);
    this.#writers.forgetDirect(thread);
    await removeThread(this.#saver, thread);
  }

  /**
   * Copies a thread and its history to a thread that has no checkpoints.
   *
   * @throws `NotFound` if the source does not exist, `AlreadyExists` if the target does, or `ResidencyViolation` if
   * they are in different zones.
   */
  async copyThread(sourceThreadId: string, targetThreadId: string): Promise<void> {
    await this.release(sourceThreadId);
    await copyStoredThread(
      this.#saver,
      toStoredThreadId(sourceThreadId),
      toStoredThreadId(targetThreadId),
      this.#ports,
    );
  }

  /**
   * Removes old checkpoints. `keep_latest` (the default) keeps each thread's latest checkpoints and the ancestors
   * needed to rebuild their `DeltaChannel`s. `delete` removes the threads entirely.
   *
   * @throws `ThreadBusy` while an invocation holds one of the threads.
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
        await pruneThread(this.#maintenanceContext, toStoredThreadId(threadId));
      }
    }
  }

  /**
   * Deletes the checkpoints of the given runs (`metadata.run_id`, as set by LangGraph's server), except for each
   * thread's current state. A run is kept if its writes are needed to rebuild a later checkpoint's `DeltaChannel`.
   */
  async deleteForRuns(runIds: readonly string[]): Promise<void> {
    await this.release();
    for (const runId of runIds) await deleteRuns(this.#maintenanceContext, runId);
  }

  override async getDeltaChannelHistory(options: {
    config: RunnableConfig;
    channels: string[];
  }): Promise<Record<string, DeltaChannelHistory>> {
    const { config, channels } = options;
    return await loadDeltaHistory(this.#saver, this.serde, config, channels, this.#returnedCheckpoints.has(config));
  }

  /**
   * Releases this checkpointer's claims on one thread, or on all. Running invocations claim again at their next write.
   */
  async release(threadId?: string): Promise<void> {
    const thread = threadId === undefined ? undefined : toStoredThreadId(threadId);
    await Promise.all(this.#activeWritersOf(thread).map((writer) => writer.release()));
  }

  get #maintenanceContext(): MaintenanceContext {
    const [saver, ports, releaseAfterMs] = [this.#saver, this.#ports, this.#releaseAfterMs];
    return { saver, ports, releaseAfterMs, serde: this.serde };
  }

  /**
   * Records the head that a new invocation expects. Call it before reading the checkpoint, so that a commit in between
   * is detected. An invocation that starts from an older checkpoint is a fork, and accepts any head.
   */
  async #readExpectedHead(thread: string, requestedId: string | undefined): Promise<ExpectedHead> {
    await this.#waitForWrites(thread);
    if (this.#invoke) return { at: "read", commitId: this.#invoke.base };
    const head = await this.#saver.head(thread);
    if (requestedId !== undefined && requestedId !== head?.checkpointId) return { at: "any" };
    return { at: "read", commitId: head?.commitId ?? null };
  }

  /**
   * Waits for in-flight writes. An aborted invocation or abandoned stream returns before its last writes finish, and
   * those must not fence out the next invocation.
   */
  async #waitForWrites(thread: string): Promise<void> {
    for (let round = 0; round < maxWriteWaits; round++) {
      const waited = await Promise.all(this.#activeWritersOf(thread).map((writer) => writer.waitForWrites()));
      if (!waited.includes(true)) return;
      // Yield, because LangGraph issues the next checkpoint only after the previous one is stored.
      await sleep(this.#ports.timers, 0);
    }
  }

  #activeWritersOf(thread: string | undefined): InvocationWriter[] {
    return [...this.#activeWriters].filter((writer) => thread === undefined || writer.threadId === thread);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  #resolveWriter(
    config: RunnableConfig,
    thread: string,
    ns: string,
    parentId: string | null,
    isCopy = false,
  ): readonly [InvocationWriter, ExpectedHead | undefined] {
    const invocationWriter = this.#writers.find(config, ns, thread);
    if (invocationWriter) return [invocationWriter, undefined];
    const holds = this.#writers.holdsDirect(thread);
    // A subgraph whose parent uses another checkpointer has no recorded starting point, so any head is accepted.
    const hasForeignParent = ns !== "" && isLoopCall(config);
    const read: ExpectedHead | undefined = hasForeignParent
      ? { at: "any" }
      : this.#writers.expectedHeadFor(thread, ns, parentId, isCopy);
    const expected = read ?? defaultExpectedHead(ns, parentId, holds);
    if (!holds) this.#writers.forgetDirect(thread);
    return [
      this.#writers.directWriter(thread, () =>
        this.#createWriter(thread, expected ?? { at: "any" }, readRunId(config)),
      ),
      expected,
    ];
  }

  #holderOf(thread: string): HostedAttempt | undefined {
    const holder = this.#invoke?.holder;
    return holder?.companionId === thread ? holder : undefined;
  }

  #createWriter(threadId: string, expected: ExpectedHead, runId: string | undefined): InvocationWriter {
    const { label = runId, residency } = this.#invoke ?? {};
    return new InvocationWriter({
      saver: this.#saver,
      ports: this.#ports,
      timers: this.#idlePorts.timers,
      threadId,
      owner: this.#owner,
      holder: this.#holderOf(threadId),
      expected,
      releaseAfterMs: this.#releaseAfterMs,
      activeWriters: this.#activeWriters,
      ...(label === undefined ? {} : { label }),
      ...(residency ? { residency } : {}),
    });
  }

  async #dropWriterIfFenced(thread: string, writer: InvocationWriter, body: () => Promise<void>): Promise<void> {
    try {
      await body();
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "FencedOut") && !writer.holdsClaim) this.#writers.forgetDirect(thread);
      throw thrown;
    }
  }

  async #loadChannels(
    writer: InvocationWriter,
    thread: string,
    ns: string,
    checkpointId: string,
  ): Promise<CheckpointChannels | undefined> {
    const channels = writer.cachedChannels(ns, checkpointId);
    if (channels) return channels;
    const found = await this.#saver.get(thread, ns, checkpointId);
    return found && readChannels(found.checkpoint);
  }
}

/**
 * Returns the expected head of a direct write with no recorded read: the parent checkpoint that it names. `holds` is
 * true if earlier direct writes still hold the claim.
 */
function defaultExpectedHead(ns: string, parentId: string | null, holds: boolean): ExpectedHead | undefined {
  if (parentId !== null || !holds) return { at: "checkpoint", ns, checkpointId: parentId };
  return ns === "" ? undefined : { at: "any" };
}

const runIdPattern = /^[\w.-]{1,100}$/;

/** Returns the run ID that LangGraph's server sets. Other invocations have none. */
function readRunId({ metadata, configurable }: RunnableConfig): string | undefined {
  return [metadata?.run_id, configurable?.run_id].find((id) => typeof id === "string" && runIdPattern.test(id));
}

function readLocation(config: RunnableConfig): { threadId: string; thread: string; ns: string; checkpointNs: string } {
  const { thread_id: threadId, checkpoint_ns: checkpointNs = "" } = config.configurable ?? {};
  if (threadId === undefined) throw invalid("thread_id", "is missing: set configurable.thread_id");
  return { threadId, thread: toStoredThreadId(threadId), ns: encodeNamespace(checkpointNs), checkpointNs };
}
