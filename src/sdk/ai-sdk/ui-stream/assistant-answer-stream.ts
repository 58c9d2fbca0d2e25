import { AgentmaticError } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import { isStaffRequest } from "../../../run/chat/approval-request.ts";
import { isAnswerRejection } from "../../../run/classify-run-end.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import { eventStreamHeaders, serverSentEvents } from "../../../server/http/server-sent-events.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import type { AgentMessage } from "../../agent/messages.ts";
import type { AnswerErrorReporter } from "../answer-error-reporter.ts";
import type { ChatThread } from "../chat-thread.ts";
import type { AfterWait } from "../follow-chat-wait.ts";
import {
  type ChatConversation,
  currentTurn,
  lastTurn,
  splitChatTurns,
  undeliveredQuestion,
  unfinishedRunId,
} from "../messages/split-chat-turns.ts";
import { toUIMessages } from "../messages/ui-messages.ts";
import type { Visibility } from "../messages/ui-parts.ts";
import { answerTo, type ResumeSubmission } from "../parse-chat-submission.ts";
import { deliveredMessageId, waitForDelivery } from "../wait-for-delivery.ts";
import type { AnswerCursor } from "./answer-cursor.ts";
import { AnswerEncoder } from "./answer-encoder.ts";
import { doneEvent, formatChunk } from "./ui-stream-protocol.ts";

export interface ChatClient {
  /** True for `reconnectingFetch`. */
  readonly reconnects: boolean;
  /** True for `connectChat`, whose page is idle while staff decide. */
  readonly watches?: boolean;
  readonly cursor?: AnswerCursor | undefined;
}

export interface AnswerOptions extends Visibility, ChatClient {
  readonly errors: AnswerErrorReporter;
  readonly maxWaitMs: number;
  /** The unfinished run to follow, if there is one. */
  readonly runId: string | undefined;
  /** True if this request started the run, so that its events are complete. */
  readonly isNewRun?: boolean;
  /** The answer to stream, unless the client's cursor names one. Default: that of the last message. */
  readonly answerId?: string;
  /** The run that holds this request's message. */
  readonly queuedRunId?: string;
  /** Set if the request answers interrupts. The client then already shows the stored part of the answer. */
  readonly submission?: ResumeSubmission;
}

/** `Bun.serve` closes a connection after 10 s of silence. */
export const heartbeat: { readonly text: string; readonly intervalMs: number } = { text: ":\n\n", intervalMs: 5_000 };
/** A reconnecting page stays busy through a sleep of up to this length. */
const reconnectingHorizonMs = 3_600_000;
const childProgressIntervalMs = 500;
export const uiStreamHeaders: Readonly<Record<string, string>> = {
  ...eventStreamHeaders,
  "x-vercel-ai-ui-message-stream": "v1",
};

/** Streams one answer to one client: its stored messages, and then the feed of its run. */
export class AssistantAnswerStream {
  readonly #thread: ChatThread;
  readonly #options: AnswerOptions;
  readonly #encoder: AnswerEncoder;
  readonly #opening: string;
  readonly #answerId: string;
  /** The user messages up to this answer's question. Undefined until that has reached the agent. */
  #questionIds: ReadonlySet<string | undefined> | undefined;
  /** Set once the agent has taken a later message, whose own stream has the rest of the run. */
  #isSuperseded = false;
  /** Whether the last run paused for staff, and whether this answer's question still waits behind such a pause. */
  #awaitsStaff = false;
  #isHeldForStaff = false;
  /** The questions that were open when this response began, and why a child run has asked another again. */
  readonly #earlierInterruptIds: ReadonlySet<string>;
  #rejectionText: string | undefined;
  readonly #reading: AbortController = new AbortController();

  constructor(thread: ChatThread, conversation: ChatConversation, options: AnswerOptions) {
    const { answerId = lastTurn(conversation).answerId, submission } = options;
    const { cursor = { answerId, steps: 0, nestedCalls: [] } } = options;
    this.#thread = thread;
    this.#options = options;
    this.#answerId = cursor.answerId;
    this.#earlierInterruptIds = new Set(conversation.interrupts.map(({ id }) => id));
    if (!undeliveredQuestion(conversation, cursor.answerId)) this.#questionIds = deliveredQuestionIds(conversation);
    const encoder = new AnswerEncoder(cursor, options, options.reconnects);
    if (submission) {
      const shown = selectShown(conversation, submission);
      encoder.writeStored(shown);
      encoder.writer.writeInterrupts(shown.interrupts, submission.decisions);
      encoder.take();
    }
    const start = encoder.startEvent();
    encoder.writeStored(conversation);
    if (submission) encoder.writer.writeAwaitedCalls([]);
    else encoder.writer.writeInterrupts(conversation.interrupts);
    this.#opening = start + encoder.take();
    this.#encoder = encoder;
  }

  toResponse(): Response {
    const { reconnects, errors, runId } = this.#options;
    const events = this.#events();
    const body = serverSentEvents({
      // A client that cannot resume elsewhere needs this process to finish its answer before shutting down.
      items: reconnects ? events : { next: () => this.#thread.keepOpen(events.next()), return: () => events.return() },
      format: (text) => text,
      // The run continues although this process cannot follow it, so its text stays.
      formatError: (thrown) =>
        reconnects && AgentmaticError.from(thrown).retryable
          ? ""
          : formatChunk({ type: "error", errorText: errors.reportStreamError(thrown, runId) }) + doneEvent,
      opening: this.#opening,
      heartbeat,
      timers: systemPorts.timers,
      onDisconnect: () => this.#reading.abort(),
    });
    return new Response(body, { headers: uiStreamHeaders });
  }

  async *#events(): AsyncGenerator<string, void> {
    const encoder = this.#encoder;
    let end: RunEnd | undefined;
    let { runId } = this.#options;
    // The message may have raced with another, whose turn then pauses.
    let mayBeHeld = this.#questionIds !== undefined && runId === this.#options.queuedRunId;
    if (!this.#questionIds) {
      runId = await this.#waitForTurn();
      yield encoder.take() || heartbeat.text;
    }
    while (runId !== undefined) {
      const ended: RunEnd | "held" | undefined = yield* this.#read(runId, mayBeHeld);
      mayBeHeld = false;
      if (this.#isSuperseded) break;
      if (ended === "held") {
        runId = await this.#waitForTurn();
        yield encoder.take() || heartbeat.text;
        continue;
      }
      if (!ended) return;
      if (!end || !isAnswerRejection(ended.error)) end = ended;
      const waitMs = await this.#writeResult(end);
      if (waitMs === undefined) break;
      yield encoder.take() || heartbeat.text;
      const outlastsResponse = this.#options.reconnects && waitMs > 0;
      const horizonMs = outlastsResponse ? Math.max(waitMs, reconnectingHorizonMs) : waitMs;
      const next = yield* this.#showChildProgress(end, this.#thread.feed.followWait(end.runId, waitMs, horizonMs));
      // Without an end the client reconnects, and the heartbeat shows it that this connection worked.
      if (next === "still-waiting" && outlastsResponse) return yield heartbeat.text;
      // A request for staff outlives its turn, unless a run cancels it.
      if (next === "cancelled" || (next === "replaced" && !this.#awaitsStaff)) end = { ...end, status: "cancelled" };
      runId = typeof next === "string" ? undefined : next.runId;
    }
    const { reconnects, watches, maxWaitMs } = this.#options;
    if (this.#isHeldForStaff && reconnects && !watches && maxWaitMs > 0) return;
    const errorText = end && this.#options.errors.reportFailure(end);
    await this.#settleCalls(end?.status === "cancelled" || errorText !== undefined);
    if (end?.status === "cancelled") encoder.writer.abort();
    else if (errorText === undefined) encoder.writer.finish(this.#rejectionText);
    else encoder.writer.fail(errorText);
    yield encoder.take() + doneEvent;
  }

  async *#read(runId: string, mayBeHeld: boolean): AsyncGenerator<string, RunEnd | "held" | undefined> {
    const reading = new AbortController();
    const stop = () => reading.abort();
    const { signal } = this.#reading;
    if (signal.aborted) return undefined;
    signal.addEventListener("abort", stop);
    if (mayBeHeld) void this.#thread.becomesHeld(runId, reading.signal).then((isHeld) => isHeld && stop());
    try {
      const encode = (event: RunEvent) => this.#encode(event);
      const end = yield* this.#thread.feed.read(runId, reading.signal, encode, (texts) => texts.join(""));
      return end ?? (signal.aborted ? undefined : "held");
    } finally {
      signal.removeEventListener("abort", stop);
      stop();
    }
  }

  /** Only the store can tell whether a call without a result on this stream has finished, has never run, or was cut off. */
  async #settleCalls(isCutOff: boolean): Promise<void> {
    const { writer } = this.#encoder;
    const callIds = writer.listAbandonedCalls(isCutOff);
    if (callIds.length === 0) return;
    const answer = toUIMessages(await this.#thread.load(), this.#options).find(({ id }) => id === this.#answerId);
    for (const id of callIds) writer.writeStoredOutcome(id, answer?.parts ?? []);
  }

  /** Sends the progress of the child runs that a paused run waits for, until `waiting` settles. */
  async *#showChildProgress({ checkpointId }: RunEnd, waiting: Promise<AfterWait>): AsyncGenerator<string, AfterWait> {
    if (!this.#options.sendSubagents || !checkpointId) return await waiting;
    // The client may leave before it is awaited.
    waiting.catch(() => undefined);
    const { childProgress } = this.#thread;
    const delegations = await childProgress.listAwaited(checkpointId);
    const shown = new Map<string, string>();
    while (delegations.length > 0 && !this.#reading.signal.aborted) {
      for (const { toolCallId, childId } of delegations) {
        const progress = await childProgress.read(childId);
        if (!progress || shown.get(childId) === JSON.stringify(progress)) continue;
        shown.set(childId, JSON.stringify(progress));
        this.#encoder.writer.writeProgress(toolCallId, progress);
      }
      const text = this.#encoder.take();
      if (text) yield text;
      if (await orTimeout(waiting, systemPorts.timers, childProgressIntervalMs)) break;
    }
    return await waiting;
  }

  #encode(event: RunEvent): string | undefined {
    const deliveredId = deliveredMessageId(event);
    this.#isSuperseded ||= deliveredId !== undefined && !this.#questionIds?.has(deliveredId);
    if (this.#isSuperseded) this.#reading.abort();
    else this.#encoder.writeEvent(event);
    return this.#encoder.take() || undefined;
  }

  /** Waits until the question has reached the agent, and returns the run to follow from there. */
  async #waitForTurn(): Promise<string | undefined> {
    const { writer } = this.#encoder;
    const conversation = await waitForDelivery(
      this.#thread,
      this.#answerId,
      this.#options.maxWaitMs,
      this.#reading.signal,
    );
    this.#questionIds = deliveredQuestionIds(conversation);
    this.#encoder.writeStored(conversation);
    const { waits = [], keptIds } = conversation;
    if (undeliveredQuestion(conversation, this.#answerId)) {
      writer.writeWaits(waits);
      this.#isHeldForStaff = waits.some(isStaffRequest);
    }
    const turn = splitChatTurns(conversation.messages).find(({ answerId }) => answerId === this.#answerId);
    // If a message got no answer, only the run that was queued for that message has the reason.
    if (!turn || keptIds?.has(turn.question?.id)) return this.#options.queuedRunId;
    if (currentTurn(conversation).answerId !== this.#answerId) return undefined;
    writer.writeInterrupts(conversation.interrupts);
    return unfinishedRunId(conversation) ?? (await this.#thread.findFailedRunId());
  }

  /** Adds what a run has stored. Returns how long to wait for its wake-up, unless the answer has ended or needs this client. */
  async #writeResult({ runId, status, attempt, checkpointId }: RunEnd): Promise<number | undefined> {
    // A run has no checkpoint if an earlier one has answered its message.
    const hasAllEvents = this.#options.isNewRun && runId === this.#options.runId && attempt === 1 && checkpointId;
    if (status === "succeeded" ? hasAllEvents : status !== "interrupted") return undefined;
    const conversation = await this.#thread.loadCheckpoint(checkpointId);
    const { interrupts, waits = [] } = conversation;
    this.#encoder.writeStored(conversation);
    this.#encoder.discardDrafts();
    this.#encoder.writer.writeInterrupts(interrupts);
    this.#encoder.writer.writeWaits(waits);
    const asked = interrupts.filter(({ id }) => !this.#earlierInterruptIds.has(id));
    this.#rejectionText = this.#options.errors.reportChildRejection(asked, waits, runId);
    this.#awaitsStaff = waits.some(isStaffRequest);
    if (status === "succeeded" || interrupts.length > 0) return undefined;
    if (this.#awaitsStaff && this.#options.watches) return undefined;
    // Without waits, either a wake-up has already ended them or the run stopped at a breakpoint.
    return waits.length > 0 ? this.#options.maxWaitMs : 0;
  }
}

/** Leaves out the results and questions that other tasks have stored since the page's last response ended. */
function selectShown(conversation: ChatConversation, submission: ResumeSubmission): ChatConversation {
  const { openCallIds, shownInterruptIds } = submission;
  const { messages, interrupts } = conversation;
  const lastResponse = messages.findLastIndex(({ role }) => role === "assistant");
  const isMissed = ({ role, content }: AgentMessage) =>
    role === "tool" && content.some((part) => part.type === "tool-result" && openCallIds.has(part.toolCallId));
  return {
    ...conversation,
    messages: messages.filter((message, index) => index <= lastResponse || !isMissed(message)),
    interrupts: interrupts.filter((each) => shownInterruptIds.has(each.id) || answerTo(each, submission) !== undefined),
  };
}

function deliveredQuestionIds({ messages, undelivered = 0 }: ChatConversation): ReadonlySet<string | undefined> {
  const delivered = messages.slice(0, messages.length - undelivered);
  return new Set(delivered.filter(({ role }) => role === "user").map(({ id }) => id));
}
