import { AgentmaticError } from "../../errors.ts";
import { sleep, systemPorts } from "../../ports.ts";
import { ownerOf } from "../../run/owner.ts";
import type { ConversationSettings } from "../../run/request/run-settings.ts";
import { readPausedRun } from "../../storage/waits/end-replaced-run.ts";
import { readCurrentRun } from "../../storage/waits/thread-runs/read-current-run.ts";
import { checkThreadTenant } from "../../storage/waits/thread-tenant.ts";
import type { CompiledGraph, OpenThread } from "../state-graph/compiled-graph.ts";
import type { ChatConfig } from "./chat-agent.ts";
import { ChatLoadMarker } from "./chat-load-marker.ts";
import { ChatRunFeed } from "./chat-run-feed.ts";
import { ChatRunStarter } from "./chat-run-starter.ts";
import { checkChatOwner } from "./check-chat-owner.ts";
import { ChildAgentProgress } from "./child-agent-progress.ts";
import { type ChatState, splitInterrupts } from "./conversation/chat-state.ts";
import { ChatStateReader } from "./conversation/chat-state-reader.ts";
import { readRevision } from "./conversation/history-revision.ts";
import { isAnswerInterrupted } from "./is-answer-interrupted.ts";
import type { ChatConversation } from "./messages/split-chat-turns.ts";

const heldCheckIntervalMs = 500;

/** Reads one chat from the store on behalf of one request, and holds the parts that start, follow and stop its runs. */
export class ChatThread {
  readonly isStaff: boolean;
  readonly starter: ChatRunStarter;
  readonly feed: ChatRunFeed;
  readonly #graph: CompiledGraph;
  readonly #threadId: string;
  readonly #thread: OpenThread;
  readonly #reader: ChatStateReader;

  /** Throws `ResidencyViolation` if this process may not read the thread, and `PermissionDenied` if the client may not. */
  static async open(
    graph: CompiledGraph,
    threadId: string,
    config: ChatConfig,
    settings: ConversationSettings,
    { ownerOnly, action }: { readonly ownerOnly?: boolean; readonly action: string },
  ): Promise<ChatThread> {
    const thread = await graph.openThread(threadId);
    if (!thread.runner.join || !thread.runner.cancel)
      throw new AgentmaticError("Unsupported", "Chats need a cluster whose runner implements join() and cancel().");
    if (ownerOnly) await checkChatOwner(thread, { ...config, threadId }, { claim: action === "send" });
    await checkThreadTenant(thread.saver, threadId, config);
    return new ChatThread(graph, { ...config, threadId }, thread, settings);
  }

  private constructor(
    graph: CompiledGraph,
    config: ChatConfig & { threadId: string },
    thread: OpenThread,
    settings: ConversationSettings,
  ) {
    const { threadId, staff } = config;
    this.#graph = graph;
    this.#threadId = threadId;
    this.#thread = thread;
    this.isStaff = staff === true;
    this.#reader = new ChatStateReader(graph, thread, threadId, { ...ownerOf(config), isStaff: this.isStaff });
    this.feed = new ChatRunFeed(graph, threadId, thread, settings);
    this.starter = new ChatRunStarter(config, thread.saver, this.#reader, this.feed);
  }

  load(): Promise<ChatState> {
    return this.#reader.load();
  }

  /** Returns undefined unless the last answer has finished. It needs only one round trip to the store. */
  loadIfFinished(): Promise<ChatState | undefined> {
    return this.#reader.loadIfFinished();
  }

  isIdle(): Promise<boolean> {
    return this.#reader.isIdle();
  }

  /** Reads a checkpoint, by default the latest. */
  async loadCheckpoint(checkpointId?: string | null): Promise<ChatConversation> {
    const { messages, uncommitted, interrupts } = await this.#reader.readCheckpoint(checkpointId ?? undefined);
    return { messages, uncommitted, ...splitInterrupts(interrupts, this.isStaff) };
  }

  /** Returns the thread's last run if it failed or was cancelled. */
  async findFailedRunId(): Promise<string | undefined> {
    const run = await readCurrentRun(this.#thread.saver, this.#threadId);
    return run && !run.state.pause && run.state.outcome?.error ? run.spec.runId : undefined;
  }

  /** Whether the run is queued behind a pause. Resolves with false once it is next on its thread, or `signal` aborts. */
  async becomesHeld(runId: string, signal: AbortSignal): Promise<boolean> {
    const { saver } = this.#thread;
    try {
      for (;;) {
        await sleep(systemPorts.timers, heldCheckIntervalMs, signal);
        const run = await saver.getRun(runId, { omitInput: true });
        if (run?.state.status !== "queued" || run.active) return false;
        if ((await readPausedRun(saver, this.#threadId))?.active) return true;
      }
    } catch {
      // The run's feed reports a store that stays unreachable.
      return false;
    }
  }

  isAnswerInterrupted(): Promise<boolean> {
    return isAnswerInterrupted(this.#thread, this.#threadId);
  }

  /** Cancels runs in the given order, whether they are queued, running or paused, and waits until they have ended. */
  async cancelRuns(runIds: readonly string[]): Promise<void> {
    for (const runId of runIds) await this.#thread.runner.cancel!(runId);
    await this.feed.waitForRuns(runIds);
  }

  /** Makes the cluster's `close()` wait while a client awaits its next event. */
  keepOpen<T>(read: Promise<T>): Promise<T> {
    this.#thread.cluster?.keepOpen?.(read);
    return read;
  }

  readRevision(): Promise<string | undefined> {
    return readRevision(this.#thread, this.#threadId, this.isStaff);
  }

  get childProgress(): ChildAgentProgress {
    return new ChildAgentProgress(this.#graph, this.#thread.saver, this.#threadId);
  }

  get loadMarker(): ChatLoadMarker {
    return new ChatLoadMarker(this.#thread, this.#threadId);
  }
}
