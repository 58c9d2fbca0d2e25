/**
 * The checkpointer for one attempt to invoke a hosted graph.
 *
 * LangGraph treats every invocation as a new instruction from the caller: continue past the current breakpoint, or pass
 * the resume value to the next interrupt. A retry after a failure, kill or drain carries no new instruction, so it must
 * stop where the first attempt would have stopped.
 */

import type { RunnableConfig } from "@langchain/core/runnables";
import {
  type ChannelVersions,
  type Checkpoint,
  type CheckpointMetadata,
  type CheckpointPendingWrite,
  type CheckpointTuple,
  ERROR,
  INTERRUPT,
  type PendingWrite,
  RESUME,
} from "@langchain/langgraph-checkpoint";
import { START } from "../../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import type { OpenInterrupt } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import { encodeNamespace } from "../../../../src/storage/checkpoint/langgraph/namespace-encoding.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { AgentmaticSaver, type HostedInvocation } from "../../checkpointer/agentmatic-saver.ts";
import { belongsToInvocation } from "../../checkpointer/claim-run-ids.ts";
import { storedIdOf } from "../../codec/checkpoint-tuple.ts";
import { toStoredThreadId } from "../../codec/stored-thread-id.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import { isInterruptId } from "../interrupts/interrupt-ledger.ts";
import { addBreakpointSentinel, removeBreakpointSentinel } from "../interrupts/reapply-breakpoints.ts";
import { withoutKeys } from "../remove-keys-from-errors.ts";
import { messageCachingSerde } from "../values/serialized-messages.ts";
import { addDeltaValues, needsDeltaValues, type PutArguments } from "./subgraph-delta-values.ts";

export interface AttemptSaverOptions {
  readonly graph: CompiledLangGraph;
  readonly invoke: HostedInvocation;
  /** Whether an earlier attempt wrote the root graph's current checkpoint, and so has already applied the input. */
  readonly isInputApplied: boolean;
  /** Called before a graph resumes from an earlier attempt's checkpoint. Throws to stop the graph there. */
  readonly beforeResume: (tuple: CheckpointTuple) => Promise<void>;
  /** Called once a root checkpoint is stored, with the writes that led to it. The next node waits for it. */
  readonly afterCheckpoint: (stored: StoredSuperstep) => Promise<void>;
  readonly rollback?: HostedRollback | undefined;
  readonly unkeyedResume?: UnkeyedResume | undefined;
  /** Root channels whose values must not carry over from earlier invocations. */
  readonly resetChannels: readonly string[];
}

/** Tracks a resume value that has no interrupt ID. */
export interface UnkeyedResume {
  /** Whether an earlier attempt stored the value with the task that took it. */
  readonly isDelivered: boolean;
  markDelivered(): Promise<void>;
}

export interface StoredSuperstep {
  readonly tuple: CheckpointTuple;
  /** The pending writes of the parent checkpoint. */
  readonly writes: readonly CheckpointPendingWrite[];
  /** The channels that differ from the parent checkpoint, if that is known. */
  readonly changed?: readonly string[] | undefined;
}

export interface HostedRollback {
  /** The labels of the invocations whose writes are discarded. */
  readonly labels: readonly string[];
  /** The last checkpoint before the discarded invocations, or null if they started the thread. */
  readonly checkpointId: string | null;
}

/** The task ID under which LangGraph stores Command writes that are not addressed to a task. */
const nullTaskId = "00000000-0000-0000-0000-000000000000";
/**
 * The suffix of the marker of a task that already had resume values. A marker without it, which is the only form
 * before release 0.3, stands for a task's first resume value.
 */
const laterResumeSuffix = "/later";

export class AttemptSaver extends AgentmaticSaver {
  /**
   * The interrupts that reached the root graph in this attempt, by ID.
   * In a checkpoint, they look the same as interrupts that were already resumed.
   */
  readonly raisedInterrupts: Map<string, OpenInterrupt> = new Map();
  readonly #saver: Saver;
  readonly #options: AttemptSaverOptions;
  /** The resume values that tasks had before this invocation. */
  readonly #earlierResumeValues: Map<string, readonly unknown[]> = new Map();
  /** The checkpoints of earlier attempts from which this attempt has resumed. */
  readonly #resumedCheckpointIds: Set<string> = new Set();
  /** The pending writes of the root graph's latest checkpoints, by checkpoint ID. */
  readonly #rootWrites: Map<string, CheckpointPendingWrite[]> = new Map();
  readonly #writesInFlight: Set<Promise<unknown>> = new Set();
  /** Maps stored checkpoint IDs to the `checkpoint.id` that LangGraph passes to `putWrites`. */
  readonly #loopIds: Map<string, string> = new Map();
  /** Records which task took an unkeyed resume value. Later progress must not be stored before that. */
  #delivery: Promise<void> | undefined;
  /**
   * The writes of resumed tasks, by checkpoint ID. Each is stored only after its marker (see `#markerTaskId`). The next
   * checkpoint waits for them, because a crash would lose any that it had overtaken.
   */
  readonly #resumedTaskWrites: Map<string, Promise<void>[]> = new Map();
  /** The latest call of `afterCheckpoint`. The calls run in order, and none follows a failed one. */
  #lastCallback: Promise<void> = Promise.resolve();
  #isClosed = false;
  #hasWritten = false;
  #failure: { readonly thrown: unknown } | undefined;

  constructor(saver: Saver, options: AttemptSaverOptions) {
    super(saver, { invoke: options.invoke, serde: messageCachingSerde });
    this.#saver = saver;
    this.#options = options;
  }

  override async getTuple(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    try {
      return await this.#loadForLoop(config);
    } catch (thrown) {
      if (AgentmaticError.is(thrown)) this.#failWrite(thrown);
      throw thrown;
    }
  }

  override async put(
    config: RunnableConfig,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<RunnableConfig> {
    if (this.#isClosed) return config;
    return await this.#trackInFlight(this.#put(config, removeBreakpointSentinel(checkpoint), metadata, newVersions));
  }

  override async putWrites(config: RunnableConfig, writes: PendingWrite[], taskId: string, path = ""): Promise<void> {
    if (this.#isClosed) return;
    const filtered = writes.map((write): PendingWrite => (write[0] === ERROR ? [ERROR, withoutKeys(write[1])] : write));
    const stored = this.#trackInFlight(this.#putWrites(config, filtered, taskId, path));
    if (writes.some(([channel]) => channel === RESUME)) {
      const checkpointId: string = config.configurable?.checkpoint_id;
      this.#resumedTaskWrites.set(checkpointId, [...(this.#resumedTaskWrites.get(checkpointId) ?? []), stored]);
    }
    await stored;
  }

  /** Waits for writes in flight, and ignores later ones. After an abort or an error, LangGraph does not wait for its tasks. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.allSettled(this.#writesInFlight);
    await Promise.allSettled([this.#lastCallback]);
    await this.release();
  }

  async #loadForLoop(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    const found = await this.#readTuple(config);
    if (!found) return undefined;
    const tuple = this.#hideUsedResumeValues(found);
    // Only reads by LangGraph's execution loop need adjusting, and the loop always asks for the latest checkpoint.
    if (!config.configurable || config.configurable.checkpoint_id !== undefined) return tuple;
    if (this.#isFromPreviousCall(tuple, config.configurable.checkpoint_map)) {
      // This config belongs to the subgraph's loop. If it resumed, it would ignore its input and return the previous
      // call's result.
      config.configurable.__pregel_resuming = false;
      return tuple;
    }
    if (!(await this.#isFromEarlierAttempt(tuple))) return tuple;
    this.#resumedCheckpointIds.add(tuple.checkpoint.id);
    // This subgraph has moved on since the resume began, so an unkeyed value would answer an unseen interrupt.
    const { __pregel_scratchpad: scratchpad } = config.configurable;
    if (scratchpad?.nullResume !== undefined)
      config.configurable.__pregel_scratchpad = { ...scratchpad, nullResume: undefined };
    await this.#options.beforeResume(tuple);
    return { ...tuple, checkpoint: addBreakpointSentinel(tuple.checkpoint) };
  }

  /** Reads a checkpoint without the data that this invocation must not inherit from earlier ones. */
  async #readTuple(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    const { rollback, isInputApplied, resetChannels } = this.#options;
    const tuple = await super.getTuple(config);
    if (!tuple || (rollback?.checkpointId === null && !(await this.#isFromEarlierAttempt(tuple)))) return undefined;
    if (config.configurable?.checkpoint_ns) return tuple;
    const { checkpoint, pendingWrites = [] } = tuple;
    if (!this.#rootWrites.has(checkpoint.id)) this.#rootWrites.set(checkpoint.id, [...pendingWrites]);
    this.#loopIds.set(storedIdOf(tuple), checkpoint.id);
    if (isInputApplied) return tuple;
    for (const name of resetChannels) {
      delete checkpoint.channel_values[name];
      delete checkpoint.channel_versions[name];
    }
    return rollback ? { ...tuple, pendingWrites: pendingWrites.filter(([taskId]) => taskId !== nullTaskId) } : tuple;
  }

  async #put(
    parentConfig: RunnableConfig,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<RunnableConfig> {
    let put: PutArguments = [parentConfig, checkpoint, metadata, newVersions];
    if (needsDeltaValues(parentConfig, metadata)) put = await this.#addDeltaValues(put);
    if (this.#delivery) await this.#delivery;
    const { checkpoint_ns: ns, checkpoint_id: parentId } = parentConfig.configurable ?? {};
    const loopId = this.#loopIds.get(parentId) ?? parentId;
    for (const stored of this.#resumedTaskWrites.get(loopId) ?? []) await stored;
    const config = await this.#trackWrite(super.put(...put));
    if (ns) return config;
    const writes = this.#rootWrites.get(loopId) ?? [];
    this.#rootWrites.delete(loopId);
    if (metadata.source === "loop") this.raisedInterrupts.clear();
    const changed = metadata.source === "fork" ? undefined : Object.keys(newVersions);
    const superstep = { tuple: { config, parentConfig, checkpoint, metadata }, writes, changed };
    this.#lastCallback = this.#lastCallback
      .then(() => this.#options.afterCheckpoint(superstep))
      .catch((thrown: unknown) => this.#fail(thrown));
    // The superstep after new input only applies that input, so its checkpoint is stored while this one is published.
    if (metadata.source === "input" && START in checkpoint.channel_values) this.#lastCallback.catch(() => undefined);
    else await this.#lastCallback;
    return config;
  }

  /** Call this before the checkpoint counts as a write in flight, or it would wait for itself. */
  async #addDeltaValues(put: PutArguments): Promise<PutArguments> {
    await Promise.allSettled(this.#writesInFlight);
    const { graph, invoke } = this.#options;
    const reader = new AgentmaticSaver(this.#saver, { invoke });
    return await addDeltaValues(graph, reader, put).catch((thrown: unknown) => this.#fail(thrown));
  }

  async #putWrites(config: RunnableConfig, writes: PendingWrite[], taskId: string, path: string): Promise<void> {
    const { checkpoint_ns: ns, checkpoint_id: checkpointId } = config.configurable ?? {};
    if (!ns) {
      const others = this.#rootWrites.get(checkpointId)?.filter(([id]) => id !== taskId) ?? [];
      this.#rootWrites.set(checkpointId, [
        ...others,
        ...writes.map((write): CheckpointPendingWrite => [taskId, ...write]),
      ]);
      const raised = writes.flatMap(([channel, value]) => (channel === INTERRUPT ? (value as OpenInterrupt) : []));
      for (const interrupt of raised) this.raisedInterrupts.set(interrupt.id, interrupt);
    }
    const isFromCommand = taskId === nullTaskId || isInterruptId(taskId);
    const values = isFromCommand ? undefined : writes.findLast(([channel]) => channel === RESUME)?.[1];
    const earlier = this.#earlierResumeValues.get(taskId);
    if (Array.isArray(values) && !earlier) {
      const recorded = this.#recordFirstResume(config, writes, taskId, path);
      if (this.#options.unkeyedResume) this.#delivery ??= recorded;
      await recorded;
    } else if (Array.isArray(values) && earlier && values.length > earlier.length) {
      await this.#trackWrite(
        super.putWrites(config, [[RESUME, earlier]], this.#markerTaskId(taskId) + laterResumeSuffix),
      );
    }
    await this.#trackWrite(super.putWrites(config, writes, taskId, path));
  }

  async #recordFirstResume(
    config: RunnableConfig,
    writes: PendingWrite[],
    taskId: string,
    path: string,
  ): Promise<void> {
    const { unkeyedResume } = this.#options;
    const isDelivery = unkeyedResume && !this.#delivery;
    await this.#trackWrite(super.putWrites(config, [[RESUME, []]], this.#markerTaskId(taskId)));
    if (!isDelivery) return;
    const resumeValues = writes.filter(([channel]) => channel === RESUME);
    await this.#trackWrite(super.putWrites(config, resumeValues, taskId, path));
    await this.#trackWrite(unkeyedResume.markDelivered());
  }

  /** Rethrows the first store error. LangGraph swallows write errors when a subgraph is interrupted. */
  throwIfFailed(): void {
    if (this.#failure) throw this.#failure.thrown;
  }

  #fail(thrown: unknown): never {
    this.#failure ??= { thrown };
    throw thrown;
  }

  #trackInFlight<T>(write: Promise<T>): Promise<T> {
    this.#writesInFlight.add(write);
    return write.finally(() => this.#writesInFlight.delete(write));
  }

  async #trackWrite<T>(write: Promise<T>): Promise<T> {
    try {
      const written = await write;
      this.#hasWritten = true;
      return written;
    } catch (caught) {
      this.#failWrite(caught);
    }
  }

  #failWrite(caught: unknown): never {
    // A superseded attempt keeps writing until it learns that it lost the run, which can fence this one out. If this
    // attempt has written nothing yet, it is safe to retry.
    const isOvertaken = !this.#hasWritten && AgentmaticError.is(caught, "FencedOut");
    this.#fail(isOvertaken ? new AgentmaticError("ThreadBusy", caught.message, { cause: caught }) : caught);
  }

  /**
   * Detects a checkpoint left by a previous call of a subgraph with `checkpointer: true`. If a parent graph resumed
   * from this invocation's checkpoint, the current call started there, so its checkpoints name that one as their
   * parent.
   */
  #isFromPreviousCall({ metadata }: CheckpointTuple, parents: Readonly<Record<string, string>> = {}): boolean {
    return Object.entries(parents).some(
      ([ns, id]) => this.#resumedCheckpointIds.has(id) && metadata?.parents?.[ns] !== id,
    );
  }

  async #isFromEarlierAttempt({ config, checkpoint }: CheckpointTuple): Promise<boolean> {
    const { thread_id: threadId, checkpoint_ns: ns } = config.configurable ?? {};
    if (!ns) return this.#options.isInputApplied;
    const stored = await this.#saver.get(toStoredThreadId(threadId), encodeNamespace(ns), checkpoint.id);
    return belongsToInvocation(stored?.checkpoint.runId, this.#options.invoke.label, threadId);
  }

  /**
   * Hides stored resume values that LangGraph would apply twice.
   *
   * LangGraph passes a value keyed by a task's first interrupt ID to whichever interrupt the task raises next, and early
   * 1.x releases give all of a task's interrupts that ID. So a value stored by an earlier attempt is hidden and supplied
   * again. An unkeyed `resume` from before the thread moved to workers is always hidden: its task already has it, and it
   * would resume an interrupt that the caller has not seen.
   */
  #hideUsedResumeValues(tuple: CheckpointTuple): CheckpointTuple {
    const all = tuple.pendingWrites ?? [];
    const stored = new Map(
      all.filter(([, channel]) => channel === RESUME).map(([taskId, , values]) => [taskId, values]),
    );
    const { invoke, rollback, unkeyedResume } = this.#options;
    const labels = unkeyedResume?.isDelivered ? [] : [invoke.label, ...(rollback?.labels ?? [])];
    const pendingWrites = all.flatMap((write): CheckpointPendingWrite[] => {
      const [taskId, channel] = write;
      if (channel !== RESUME) return [write];
      const markers = labels.map((label) => this.#markerTaskId(taskId, label));
      if (taskId === nullTaskId || markers.some((id) => stored.has(id))) return [];
      const values = markers.map((id) => stored.get(id + laterResumeSuffix)).find(Boolean) ?? write[2];
      this.#earlierResumeValues.set(taskId, [values].flat());
      return [[taskId, channel, values]];
    });
    return { ...tuple, pendingWrites };
  }

  /**
   * Returns the ID of a synthetic task whose write records that this invocation gave `taskId` its first resume value.
   */
  #markerTaskId(taskId: string, label: string = this.#options.invoke.label): string {
    return `${label}/${taskId}`;
  }
}
