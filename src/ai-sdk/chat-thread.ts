import type { AgentMessage } from "../agent/messages.ts";
import type { CompiledGraph } from "../api/compiled-graph.ts";
import type { InvokeConfig } from "../api/invoke-config.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, invalid, type OptionNames } from "../errors.ts";
import { Command } from "../graph/command.ts";
import { isRemoval, messagesReducer, type RemoveMessage } from "../graph/state/messages-channel.ts";
import type { EventKind } from "../run/events/run-event.ts";
import { graphRefOf } from "../run/graph-version.ts";
import type { RunRecord } from "../run/run-record.ts";
import type { RunHandle, Runner } from "../run/runner-interface.ts";
import { liveRuns } from "../run/store/run-store-interface.ts";
import { readActiveWaits } from "../waits/read-wait-status.ts";
import { buildWakeRequest } from "../waits/wake-run-request.ts";
import { messagesOf, messageWrites } from "./messages-from-state-update.ts";
import type { ChatConversation } from "./split-chat-turns.ts";

type ChatGraph = Pick<CompiledGraph, "plan" | "openThread">;

/** An `Agent`, or a compiled graph whose `messages` channel holds AI SDK messages, such as a supervisor. */
export type ChatAgent = ChatGraph | { readonly graph: ChatGraph };

/** The thread of a chat, and the options of its runs. */
export type ChatConfig = Pick<
  InvokeConfig,
  | "threadId"
  | "caller"
  | "user"
  | "tenant"
  | "correlationId"
  | "trace"
  | "residency"
  | "context"
  | "key"
  | "priority"
  | "budget"
  | "maxSteps"
  | "timeout"
>;

export const configNames: OptionNames<ChatConfig> = {
  threadId: true,
  caller: true,
  user: true,
  tenant: true,
  correlationId: true,
  trace: true,
  residency: true,
  context: true,
  key: true,
  priority: true,
  budget: true,
  maxSteps: true,
  timeout: true,
};

/** Nothing that carries the whole state is requested, so a stream's cost does not grow with the history. */
const eventKinds: readonly EventKind[] = ["messages", "updates", "custom"];
const delivery = { output: false, mergeTokens: true, earlyUpdates: true } as const;

export function graphOf(agent: ChatAgent): CompiledGraph {
  const graph = (agent as { readonly graph?: ChatGraph } | undefined)?.graph ?? (agent as ChatGraph | undefined);
  if (typeof graph?.openThread === "function" && graph.plan.channels.has("messages")) return graph as CompiledGraph;
  throw invalid("agent", "must be an Agent, or a compiled graph with a messages channel");
}

/** Reads one chat from the store, and starts, joins and stops its runs. */
export class ChatThread {
  readonly #graph: CompiledGraph;
  readonly #config: ChatConfig & { readonly threadId: string };
  readonly #saver: Saver;
  readonly #runner: Required<Runner>;

  /** Throws `ResidencyViolation` if this process may not read the thread. */
  static async open(graph: CompiledGraph, threadId: string, config: ChatConfig): Promise<ChatThread> {
    const { saver, runner } = await graph.openThread(threadId);
    if (!runner.join || !runner.cancel)
      throw new AgentmaticError("Unsupported", "Chats need a cluster whose runner implements join() and cancel().");
    return new ChatThread(graph, { ...config, threadId }, saver, runner as Required<Runner>);
  }

  private constructor(
    graph: CompiledGraph,
    config: ChatConfig & { threadId: string },
    saver: Saver,
    runner: Required<Runner>,
  ) {
    this.#graph = graph;
    this.#config = config;
    this.#saver = saver;
    this.#runner = runner;
  }

  async load(): Promise<ChatConversation> {
    // Runs are read first. In the other order, a run that ends in between would leave no trace of its answer.
    const runs = await this.#unfinishedRuns();
    const stored = await this.loadCheckpoint();
    if (runs.length === 0) return stored;
    const unapplied = runs.slice(runs.findIndex(({ spec }) => spec.runId === stored.writerId) + 1);
    const inputs = unapplied.filter(({ spec }) => spec.kind === "input").map(({ spec }) => decodeValue(spec.input));
    const messages = inputs.reduce<readonly AgentMessage[]>(previewInput, stored.messages);
    return { ...stored, messages, interrupts: [], runId: runs.at(-1)!.spec.runId };
  }

  /** Reads a checkpoint, by default the latest. `writerId` is the run that wrote it. */
  async loadCheckpoint(checkpointId?: string | null): Promise<ChatConversation & { readonly writerId?: string }> {
    const { threadId } = this.#config;
    const state = await this.#graph.getState(checkpointId ? { threadId, checkpointId } : { threadId });
    if (!state) return { messages: [], uncommitted: [], interrupts: [] };
    const uncommitted = state.tasks.flatMap(({ result }) => messagesOf(result));
    const messages = messagesReducer(messagesOf(state.values), uncommitted);
    // Sleeps and signal waits are not for the user to answer.
    const interrupts = state.interrupts.filter(({ wait }) => !wait || wait.kind === "deadline");
    return { messages, uncommitted, interrupts, writerId: state.runId };
  }

  send(messages: readonly (AgentMessage | RemoveMessage)[]): Promise<RunHandle> {
    return this.#graph.start({ messages } as never, { ...this.#config, whenBusy: "interrupt" }, eventKinds, delivery);
  }

  /** `resume` holds the answers by interrupt ID. */
  resume(resume: Readonly<Record<string, unknown>>): Promise<RunHandle> {
    return this.#graph.start(new Command({ resume }), { ...this.#config, whenBusy: "reject" }, eventKinds, delivery);
  }

  join(runId: string): Promise<RunHandle> {
    return this.#runner.join(runId, eventKinds, undefined, delivery);
  }

  /** Cancels the answer, whether it is running, sleeping or waiting for a signal. */
  async stop(): Promise<void> {
    await this.#cancelRuns();
    const { threadId } = this.#config;
    const waits = await readActiveWaits(this.#saver, threadId, await this.#saver.get(threadId, ""));
    const owner = waits.find(({ wait }) => wait.kind !== "deadline")?.owner;
    const waiting = owner && (await this.#saver.getRun(owner));
    if (waiting) await this.#cancelWait(waiting);
  }

  async #cancelWait(waiting: RunRecord): Promise<void> {
    try {
      const { end } = await this.#runner.start({
        ...buildWakeRequest(waiting, true),
        graph: graphRefOf(this.#graph.plan),
      });
      end.catch(() => undefined);
    } catch (thrown) {
      // If the wait has just ended, its wake run already exists, and is cancelled below.
      if (!AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
    }
    await this.#cancelRuns();
  }

  /** Cancels the unfinished runs and waits until they have ended. */
  async #cancelRuns(): Promise<void> {
    const runIds = (await this.#unfinishedRuns()).map(({ spec }) => spec.runId);
    for (const runId of runIds.toReversed()) await this.#runner.cancel(runId);
    for (const runId of runIds) await (await this.#runner.join(runId, [], undefined, delivery)).end;
  }

  async #unfinishedRuns(): Promise<readonly RunRecord[]> {
    const runs: RunRecord[] = [];
    for await (const run of liveRuns(this.#saver, this.#config.threadId)) {
      if (run.spec.graph.name === this.#graph.name) runs.push(run);
    }
    return runs.sort((a, b) => a.ticket - b.ticket);
  }
}

/** Applies a queued run's input ahead of time. Unlike the reducer, it tolerates the removal of unknown messages. */
function previewInput(messages: readonly AgentMessage[], input: unknown): readonly AgentMessage[] {
  const removed = new Set(
    messageWrites(input)
      .filter(isRemoval)
      .map((removal) => removal.__remove__),
  );
  return messagesReducer(messages, messagesOf(input)).filter(({ id = "" }) => !removed.has(id));
}
