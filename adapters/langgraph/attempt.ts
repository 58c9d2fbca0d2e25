/**
 * The checkpointer of one attempt at a drive. LangGraph takes every call on a thread for its caller's word: to go on from the
 * breakpoint that it stands at, to give an answer to whatever a node asks next. A drive that is repeated, after a failure,
 * a kill or a drain, has no new word of the caller's, and must end where the first attempt would have.
 */
import type { RunnableConfig } from "@langchain/core/runnables";
import {
  type ChannelVersions,
  type Checkpoint,
  type CheckpointMetadata,
  type CheckpointTuple,
  INTERRUPT,
  type PendingWrite,
  RESUME,
} from "@langchain/langgraph-checkpoint";
import type { Saver } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { armed, disarmed } from "./breakpoints.ts";
import { AgentmaticSaver, type Invoke } from "./checkpointer.ts";
import { prefixed, storedNs, storedThread } from "./names.ts";

export interface AttemptOptions {
  readonly invoke: Invoke;
  /** The outermost graph stands at a checkpoint of an earlier attempt's. */
  readonly isApplied: boolean;
  /** Is shown each checkpoint of an earlier attempt's that a graph is about to go on from, and throws where it must not. */
  readonly check: (tuple: CheckpointTuple) => Promise<void>;
}

/** Under this id LangGraph stores what a Command says to no task in particular. */
const noTask = "00000000-0000-0000-0000-000000000000";

export class AttemptSaver extends AgentmaticSaver {
  /** The ids of the questions of this attempt. Those that were answered stay in a checkpoint, and look the same there. */
  readonly asked: Set<string | undefined> = new Set();
  readonly #saver: Saver;
  readonly #options: AttemptOptions;
  /** Tasks that had an answer before this drive. */
  readonly #answered: Set<string> = new Set();
  /** The ids of the checkpoints of earlier attempts that graphs have gone on from. */
  readonly #repeated: Set<string> = new Set();
  #hasWritten = false;
  #failure: { readonly thrown: unknown } | undefined;

  constructor(saver: Saver, options: AttemptOptions) {
    super(saver, { invoke: options.invoke });
    this.#saver = saver;
    this.#options = options;
  }

  override async getTuple(config: RunnableConfig): Promise<CheckpointTuple | undefined> {
    const found = await super.getTuple(config);
    if (!found) return undefined;
    const tuple = this.#withoutSpentAnswers(found);
    // A loop asks for the newest of its namespace.
    if (!config.configurable || config.configurable.checkpoint_id !== undefined) return tuple;
    if (this.#isOfCallBefore(tuple, config.configurable.checkpoint_map)) {
      // The config is the loop's own. Told to resume, it would pass over its input and give the last call's result.
      config.configurable.__pregel_resuming = false;
      return tuple;
    }
    if (!(await this.#isOwn(tuple))) return tuple;
    this.#repeated.add(tuple.checkpoint.id);
    await this.#options.check(tuple);
    return { ...tuple, checkpoint: armed(tuple.checkpoint) };
  }

  override async put(
    config: RunnableConfig,
    checkpoint: Checkpoint,
    metadata: CheckpointMetadata,
    newVersions: ChannelVersions,
  ): Promise<RunnableConfig> {
    return await this.#noted(super.put(config, disarmed(checkpoint), metadata, newVersions));
  }

  override async putWrites(config: RunnableConfig, writes: PendingWrite[], taskId: string, path = ""): Promise<void> {
    for (const [channel, value] of writes) {
      if (channel === INTERRUPT) for (const { id } of [value].flat() as { id?: string }[]) this.asked.add(id);
    }
    // What has no path is of the Command, and of no task.
    const isFirstAnswer = path !== "" && !this.#answered.has(taskId) && writes.some(([channel]) => channel === RESUME);
    if (isFirstAnswer) await this.#noted(super.putWrites(config, [[RESUME, []]], this.#markOf(taskId)));
    await this.#noted(super.putWrites(config, writes, taskId, path));
  }

  /** Throws what a write has failed with: a graph inside that asks or stops keeps that to itself. */
  checkWrites(): void {
    if (this.#failure) throw this.#failure.thrown;
  }

  async #noted<T>(write: Promise<T>): Promise<T> {
    try {
      const written = await write;
      this.#hasWritten = true;
      return written;
    } catch (caught) {
      // An attempt that has lost the run writes until it hears of that. This one has changed nothing, and may read again.
      const isOvertaken = !this.#hasWritten && AgentmaticError.is(caught, "FencedOut");
      const thrown = isOvertaken ? new AgentmaticError("ThreadBusy", caught.message, { cause: caught }) : caught;
      this.#failure ??= { thrown };
      throw thrown;
    }
  }

  /**
   * A subgraph with `checkpointer: true` finds what its last call left. Where a graph around it stands at a checkpoint of
   * this drive's, the present call began there: what was not written under that checkpoint is not of it.
   */
  #isOfCallBefore({ metadata }: CheckpointTuple, around: Readonly<Record<string, string>> = {}): boolean {
    return Object.entries(around).some(([ns, id]) => this.#repeated.has(id) && metadata?.parents?.[ns] !== id);
  }

  async #isOwn({ config, checkpoint }: CheckpointTuple): Promise<boolean> {
    const { thread_id: threadId, checkpoint_ns: ns } = config.configurable ?? {};
    if (!ns) return this.#options.isApplied;
    const stored = await this.#saver.get(storedThread(threadId), storedNs(ns), checkpoint.id);
    return isOfDrive(stored?.checkpoint.runId, this.#options.invoke.label, threadId);
  }

  /**
   * LangGraph gives an answer by the id of a task's first question to whichever the task asks next. So a first answer that
   * this drive has stored is left out, and given anew. So is, for good, a plain `resume` from before the thread came to
   * workers: the task that it was for has it, and LangGraph would give it once more, to a question that nobody has seen.
   */
  #withoutSpentAnswers(tuple: CheckpointTuple): CheckpointTuple {
    const all = tuple.pendingWrites ?? [];
    const ids = new Set(all.map(([taskId]) => taskId));
    const isLeftOut = (taskId: string) => taskId === noTask || ids.has(this.#markOf(taskId));
    const pendingWrites = all.filter(([taskId, channel]) => channel !== RESUME || !isLeftOut(taskId));
    for (const [taskId, channel] of pendingWrites) if (channel === RESUME) this.#answered.add(taskId);
    return { ...tuple, pendingWrites };
  }

  /** A task that no graph has: its write says that this drive gives the other its first answer. */
  #markOf(taskId: string): string {
    return `${this.#options.invoke.label}/${taskId}`;
  }
}

/** True for the claims of every attempt at the drive of that label. */
export function isOfDrive(runId: string | null | undefined, label: string, threadId: string): boolean {
  return runId?.startsWith(`${prefixed(label, threadId)}/`) ?? false;
}
