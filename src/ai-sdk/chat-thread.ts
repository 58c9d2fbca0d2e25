import type { AgentMessage } from "../agent/messages.ts";
import type { CompiledGraph, OpenThread } from "../api/compiled-graph.ts";
import type { InvokeConfig } from "../api/invoke-config.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import { needsAnswer, type OpenInterrupt } from "../checkpoint/decode-stored-interrupts.ts";
import { isAnswered, listHeldRuns, steeringMessageOf } from "../engine/conversation/steering-runs.ts";
import { isStaffApproval } from "../engine/interrupts/tool-approval-positions.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { FeedRegistry } from "../feed/feed-registry.ts";
import { Command } from "../graph/command.ts";
import { isRemoval, messagesReducer, type RemoveMessage } from "../graph/state/messages-channel.ts";
import type { EventKind, RunEvent } from "../run/events/run-event.ts";
import { graphRefOf } from "../run/graph-version.ts";
import { ownerOf } from "../run/owner.ts";
import type { ConversationSettings } from "../run/request/run-settings.ts";
import { isTerminal, type RunRecord } from "../run/run-record.ts";
import type { RunHandle, Runner } from "../run/runner-interface.ts";
import { liveRuns } from "../run/store/run-store-interface.ts";
import type { RunEnd } from "../run/worker-protocol-types.ts";
import { closesQuestions } from "../waits/chain/answer-binding.ts";
import { currentRunOf, readCurrentRun, readThreadRuns } from "../waits/chain/read-chain.ts";
import { buildWakeRequest, wakeInputOf } from "../waits/wake-run-request.ts";
import { ChatLoadMarker } from "./chat-load-marker.ts";
import { type AfterWait, followChatWait } from "./follow-chat-wait.ts";
import { messagesOf, messageWrites } from "./messages-from-state-update.ts";
import type { ChatConversation } from "./split-chat-turns.ts";

type ChatGraph = Pick<CompiledGraph, "plan" | "openThread">;

/** An `Agent`, or a compiled graph whose `messages` channel holds AI SDK messages, such as a supervisor. */
export type ChatAgent = ChatGraph | { readonly graph: ChatGraph };

/** The thread of a chat, and the options of its runs. */
export interface ChatConfig extends Pick<InvokeConfig, Exclude<keyof typeof configNames, "staff">> {
  /** Lets the request see and answer staff approvals. Its answers keep the options and context of the customer's run. */
  staff?: boolean;
}

export const configNames = {
  threadId: true,
  caller: true,
  user: true,
  tenant: true,
  memoryScope: true,
  correlationId: true,
  trace: true,
  residency: true,
  context: true,
  key: true,
  priority: true,
  budget: true,
  chainLimits: true,
  maxSteps: true,
  timeout: true,
  metadata: true,
  staff: true,
} as const;

/** Nothing that carries the whole state is requested, so a stream's cost does not grow with the history. */
const eventKinds: readonly EventKind[] = ["messages", "updates", "custom"];
const delivery = { output: false, mergeTokens: true, earlyUpdates: true, packedTokens: true } as const;

/** Every handler of a runner shares its feeds, so that a reloaded page also gets the tokens of an in-process run. */
const feedsByRunner: WeakMap<Runner, FeedRegistry> = new WeakMap();

export function graphOf(agent: ChatAgent): CompiledGraph {
  const graph = (agent as { readonly graph?: ChatGraph } | undefined)?.graph ?? (agent as ChatGraph | undefined);
  if (typeof graph?.openThread === "function" && graph.plan.channels.has("messages")) return graph as CompiledGraph;
  throw invalid("agent", "must be an Agent, or a compiled graph with a messages channel");
}

/** Reads one chat from the store, and starts, joins and stops its runs. */
export class ChatThread {
  readonly #graph: CompiledGraph;
  readonly #config: ChatConfig & { readonly threadId: string };
  readonly #thread: OpenThread;
  readonly #settings: ConversationSettings;
  readonly isStaff: boolean;
  readonly #runner: Required<Runner>;
  readonly #feeds: FeedRegistry;

  /** Throws `ResidencyViolation` if this process may not read the thread. */
  static async open(
    graph: CompiledGraph,
    threadId: string,
    config: ChatConfig,
    settings: ConversationSettings,
  ): Promise<ChatThread> {
    const thread = await graph.openThread(threadId);
    if (!thread.runner.join || !thread.runner.cancel)
      throw new AgentmaticError("Unsupported", "Chats need a cluster whose runner implements join() and cancel().");
    return new ChatThread(graph, { ...config, threadId }, thread, settings);
  }

  private constructor(
    graph: CompiledGraph,
    { staff, ...config }: ChatConfig & { threadId: string },
    thread: OpenThread,
    settings: ConversationSettings,
  ) {
    this.#settings = settings;
    this.#graph = graph;
    this.#config = config;
    this.isStaff = staff === true;
    this.#thread = thread;
    this.#runner = thread.runner as Required<Runner>;
    const { runner, saver, ports } = thread;
    // A finished answer is read from the store, so its feed need not linger.
    this.#feeds =
      feedsByRunner.get(runner) ?? new FeedRegistry({ saver, ports, join: this.#runner.join.bind(runner) }, 0);
    feedsByRunner.set(runner, this.#feeds);
  }

  async load(): Promise<ChatConversation> {
    // Runs are read first. In the other order, a run that ends in between would leave no trace of its answer.
    const runs = await this.#unfinishedRuns();
    if (this.#settings.steering) return await this.#loadSteered(runs);
    const stored = await this.loadCheckpoint();
    return runs.length === 0 ? await this.#withPausedRun(stored) : withUnfinishedRuns(stored, runs);
  }

  /** Like `load`, but questions stay open while a sleep, signal or child has woken another task of the answer. */
  async loadQuestions(): Promise<ChatConversation> {
    const conversation = await this.load();
    const run = conversation.runId && (await this.#thread.saver.getRun(conversation.runId));
    if (!run || !isWake(run)) return conversation;
    const { interrupts, waits = [] } = await this.loadCheckpoint();
    return { ...conversation, interrupts, waits };
  }

  async #loadSteered(live: readonly RunRecord[]): Promise<ChatConversation> {
    const held = await this.#heldRuns();
    const stored = await this.loadCheckpoint();
    const queued = [...held, ...live].flatMap((run) => {
      const message = run.spec.runId !== stored.writerId && (steeringMessageOf(run.spec) as AgentMessage | undefined);
      return message ? [{ run, message }] : [];
    });
    const queuedRuns = queued.map(({ run }) => run);
    const open = queued.filter(({ message }) => !isAnswered(message, stored.messages));
    const ahead = live.filter((run) => !queuedRuns.includes(run));
    const next = open.find(({ run }) => !held.includes(run) && (held.length === 0 || run.spec.chain));
    let base = ahead.length > 0 ? withUnfinishedRuns(stored, ahead) : await this.#withPausedRun(stored, queuedRuns);
    if (next && !base.runId && !base.waits?.some(({ wait }) => wait)) base = withUnfinishedRuns(stored, [next.run]);
    const messages = messagesReducer(
      base.messages,
      open.map(({ message }) => message),
    );
    return { ...base, messages, undelivered: messages.length - base.messages.length };
  }

  /** Whether no answer is running or paused. It reads no checkpoint. */
  async isIdle(): Promise<boolean> {
    const { saver } = this.#thread;
    const { threadId } = this.#config;
    if ((await this.#unfinishedRuns()).length > 0) return false;
    const writerId = (await saver.head(threadId))?.runId;
    if (!writerId) return true;
    const writer = await saver.getRun(writerId);
    if (writer?.state.status === "succeeded" && writer.spec.kind !== "update") return true;
    const status = (await readCurrentRun(saver, threadId))?.state.status ?? "succeeded";
    return isTerminal(status) && status !== "interrupted";
  }

  /** Reads a checkpoint, by default the latest. `writerId` is the run that wrote it. */
  async loadCheckpoint(checkpointId?: string | null): Promise<ChatConversation & { readonly writerId?: string }> {
    const { threadId } = this.#config;
    const state = await this.#graph.getState(checkpointId ? { threadId, checkpointId } : { threadId });
    if (!state) return { messages: [], uncommitted: [], interrupts: [] };
    const uncommitted = state.tasks.flatMap(({ result }) => messagesOf(result));
    const messages = messagesReducer(messagesOf(state.values), uncommitted);
    const mayAnswer = (interrupt: OpenInterrupt) =>
      needsAnswer(interrupt) && (this.isStaff || !isStaffApproval(interrupt));
    const waits = state.interrupts.filter((interrupt) => !mayAnswer(interrupt));
    return {
      messages,
      uncommitted,
      interrupts: state.interrupts.filter(mayAnswer),
      waits,
      writerId: state.runId,
      isUnfinished: state.interrupts.length > 0 || state.tasks.length > 0,
    };
  }

  async send(
    messages: readonly (AgentMessage | RemoveMessage)[],
    whenBusy: "interrupt" | "hold" | "reject" = "interrupt",
  ): Promise<RunHandle> {
    const config = { ...this.#config, whenBusy };
    return this.#record(await this.#graph.start({ messages } as never, config, eventKinds, delivery, this.#settings));
  }

  /** Returns undefined if the thread has an unfinished run. */
  async sendIfIdle(message: AgentMessage): Promise<RunHandle | undefined> {
    try {
      return await this.send([message], "reject");
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "ThreadBusy")) return undefined;
      throw thrown;
    }
  }

  /** `resume` holds the answers by interrupt ID. With `subgraphs`, the run also streams the results of nested agents. */
  async resume(resume: Readonly<Record<string, unknown>>, subgraphs: boolean): Promise<RunHandle> {
    // The runs of delivered messages hold the thread for a moment after a pause.
    if (this.#settings.steering)
      await this.#waitForRuns((await this.#unfinishedRuns()).filter(({ spec }) => steeringMessageOf(spec)));
    const { threadId, residency } = this.#config;
    const config = this.isStaff
      ? { threadId, ...ownerOf(this.#config), ...(residency && { residency }) }
      : this.#config;
    const start = (whenBusy: "reject" | "enqueue") => {
      const options = { ...config, whenBusy, ...(subgraphs && { subgraphs }) };
      return this.#graph.start(new Command({ resume }), options, eventKinds, delivery, this.#settings);
    };
    const run = await start("reject").catch(async (thrown: unknown) => {
      if (!AgentmaticError.is(thrown, "ThreadBusy") || !(await this.#unfinishedRuns()).every(isWake)) throw thrown;
      return await start("enqueue");
    });
    return this.#record(run);
  }

  /** Yields a run's converted events from its start, and returns its end, or undefined if `signal` aborts. */
  read<Item>(
    runId: string,
    signal: AbortSignal,
    convert: (event: RunEvent) => Item | undefined,
    combine?: (items: Item[]) => Item,
  ): AsyncGenerator<Item, RunEnd | undefined> {
    const options = { kinds: eventKinds, cursor: { position: undefined }, setsPace: false, delivery };
    const run = { runId, threadId: this.#config.threadId };
    return this.#feeds.read(run, { ...options, combine, convert: ({ event }) => convert(event) }, signal);
  }

  /** Returns the thread's last run if it failed or was cancelled. */
  async findFailedRunId(): Promise<string | undefined> {
    const run = await readCurrentRun(this.#thread.saver, this.#config.threadId);
    return run?.state.outcome?.error && run.spec.runId;
  }

  /** Makes the cluster's `close()` wait while a client awaits its next event. */
  keepOpen<T>(read: Promise<T>): Promise<T> {
    this.#thread.cluster?.keepOpen?.(read);
    return read;
  }

  get loadMarker(): ChatLoadMarker {
    return new ChatLoadMarker(this.#thread, this.#config.threadId);
  }

  #record(run: RunHandle): RunHandle {
    this.#feeds.record({ runId: run.runId, threadId: this.#config.threadId }, { events: eventKinds }, run, delivery);
    return run;
  }

  /** Waits for the run that continues a paused one, and starts it when it is due. */
  followWait(pausedRunId: string, maxWaitMs: number, horizonMs: number = maxWaitMs): Promise<AfterWait> {
    const options = { graph: graphRefOf(this.#graph.plan), events: eventKinds, ...delivery };
    return followChatWait(this.#thread, {
      runId: pausedRunId,
      maxWaitMs,
      horizonMs,
      wake: async (waiting) => {
        const run = await this.#runner.start({ ...buildWakeRequest(waiting), ...options });
        // The run's own waits must end even if no response follows them.
        run.end.then((end) => this.#thread.waits.onTimersSet(end)).catch(() => undefined);
        return this.#record(run);
      },
    });
  }

  /** Cancels the answer, whether it is running or paused. */
  async stop(): Promise<void> {
    if (this.#settings.steering) for (const run of await this.#heldRuns()) await this.#thread.waits.chain.cancel(run);
    await this.#cancelRuns();
    const { pausedRunId, runId = pausedRunId } = await this.load();
    const run = runId && (await this.#thread.saver.getRun(runId));
    if (!run) return;
    await this.#thread.waits.chain.cancel(run);
    await this.#cancelRuns();
  }

  /** A checkpoint keeps its interrupts after the work was cancelled, so only the runs show whether they are still open. */
  async #withPausedRun(stored: ChatConversation, queued: readonly RunRecord[] = []): Promise<ChatConversation> {
    if (stored.interrupts.length === 0 && !stored.waits?.length) return stored;
    const [{ saver }, { threadId }] = [this.#thread, this.#config];
    const isAhead = ({ ticket }: RunRecord) => !queued.some((run) => run.ticket === ticket);
    const current =
      queued.length > 0
        ? currentRunOf((await readThreadRuns(saver, threadId)).filter(isAhead))
        : await readCurrentRun(saver, threadId);
    if (!current) return stored;
    if (closesQuestions(current)) return { ...stored, interrupts: [], waits: [] };
    return current.state.outcome?.error ? { ...stored, waits: [] } : { ...stored, pausedRunId: current.spec.runId };
  }

  /** Cancels the unfinished runs and waits until they have ended. */
  async #cancelRuns(): Promise<void> {
    const runs = await this.#unfinishedRuns();
    for (const { spec } of runs.toReversed()) await this.#runner.cancel(spec.runId);
    await this.#waitForRuns(runs);
  }

  async #waitForRuns(runs: readonly RunRecord[]): Promise<void> {
    for (const { spec } of runs) await (await this.#runner.join(spec.runId, [], undefined, delivery)).end;
  }

  #heldRuns(): Promise<readonly RunRecord[]> {
    return listHeldRuns(this.#thread.saver, this.#config.threadId, this.#thread.ports.ids);
  }

  async #unfinishedRuns(): Promise<readonly RunRecord[]> {
    const runs: RunRecord[] = [];
    for await (const run of liveRuns(this.#thread.saver, this.#config.threadId)) {
      if (run.spec.graph.name === this.#graph.name) runs.push(run);
    }
    return runs.sort((a, b) => a.ticket - b.ticket);
  }
}

function isWake({ spec }: RunRecord): boolean {
  return wakeInputOf(spec)?.cancel === false;
}

function withUnfinishedRuns(
  stored: ChatConversation & { readonly writerId?: string },
  runs: readonly RunRecord[],
): ChatConversation {
  const unapplied = runs.slice(runs.findIndex(({ spec }) => spec.runId === stored.writerId) + 1);
  const inputs = unapplied.filter(({ spec }) => spec.kind === "input").map(({ spec }) => decodeValue(spec.input));
  const messages = inputs.reduce<readonly AgentMessage[]>(previewInput, stored.messages);
  return { ...stored, messages, interrupts: [], waits: [], runId: runs.at(-1)!.spec.runId };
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
