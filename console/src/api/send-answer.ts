/** Sends an answer to one interrupt, and finds out what became of it. */
import type { JsonValue, MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { formatAnswerer, formatPreview, formatTime } from "../format.ts";
import { client, isOutcomeUnknown, messageOf } from "./client.ts";
import { isObject, type Run, type RunOptionsSchema, RunStatus, type TimelineWait, toMs, toValue } from "./messages.ts";
import { dismissOutcome, postOutcome } from "./outcomes.ts";
import { queryClient } from "./queries.ts";
import { randomId, sendOnce } from "./send-once.ts";

export interface AnswerRequest {
  readonly threadId: string;
  /** The run that waits. */
  readonly runId: string;
  readonly options?: MessageInitShape<typeof RunOptionsSchema>;
}

export interface Answer {
  /** Naming the interrupt keeps an outdated page from answering a later one. */
  readonly interruptId: string;
  /** The interrupt's value. */
  readonly question: JsonValue;
  readonly value: JsonValue;
  /** The question, as the user saw it. */
  readonly title: string;
}

const repeatDelayMs = 500;

/**
 * Resolves only once a worker has taken the answer, and the page has fetched its data again. The question may have left the page
 * by then, so a delay or a loss is also posted as an outcome.
 */
export function sendAnswer(request: AnswerRequest, answer: Answer): Promise<Run> {
  const { threadId, runId } = request;
  return sendOnce({
    // After a lost response, the run may already ask an equal question under another ID.
    identity: ["answer", runId, answer.question, answer.value],
    title: "Answer a question",
    runId,
    prepare: () => ({ id: randomId(threadId), interruptId: answer.interruptId }),
    send: ({ id, interruptId }) => deliverAnswer(id, request, { ...answer, interruptId }),
  });
}

/** Like `sendAnswer`, with the ID of the resume, which makes it idempotent. */
export async function deliverAnswer(
  id: string,
  { threadId, runId, options }: AnswerRequest,
  answer: Omit<Answer, "question">,
): Promise<Run> {
  const { interruptId, value, title } = answer;
  const request = { threadId, answer: toValue({ [interruptId]: value }), options: { ...options, runId: id } };
  const post = (tone: "info" | "warn" | "bad", verdict: string, text: string) =>
    postOutcome({ id, runId, tone, title: `Your answer to "${title}" ${verdict}`, text });
  let wasPending = false;
  try {
    let run = (await client.resume(request)).run!;
    while (run.isAnswerPending) {
      if (!wasPending)
        post("info", "is not applied yet", "It waits for a worker, or for another answer's work to end.");
      wasPending = true;
      await new Promise((resolve) => setTimeout(resolve, repeatDelayMs));
      run = (await client.resume(request)).run!;
    }
    if (run.status === RunStatus.CANCELLED) throw new Error("The run was cancelled.");
    dismissOutcome(id);
    await queryClient.invalidateQueries();
    return run;
  } catch (error) {
    if (isOutcomeUnknown(error)) {
      post(
        "warn",
        "is not confirmed",
        "It may or may not have been applied. If you repeat it unchanged, it takes effect only once.",
      );
      throw error;
    }
    const loss = await explainLoss(runId, interruptId);
    const text = loss ?? withoutInterruptId(messageOf(error), interruptId);
    const { code } = ConnectError.from(error);
    // A form shows why its value is invalid, and the question stays open.
    const staysInForm = !loss && !wasPending && code === Code.InvalidArgument && (await isOpen(threadId, interruptId));
    if (staysInForm) dismissOutcome(id);
    else post("bad", "was not applied", text);
    throw new ConnectError(text, code);
  }
}

export function withoutInterruptId(message: string, interruptId: string): string {
  const reason = message.replace(/^resume: /, "");
  return reason.replaceAll(`resume.${interruptId}: `, "").replaceAll(`interrupt ${interruptId}`, "the run");
}

async function isOpen(threadId: string, interruptId: string): Promise<boolean> {
  const response = await client.getState({ threadId }).catch(() => undefined);
  return response?.state?.interrupts.some(({ id }) => id === interruptId) ?? false;
}

/** Returns undefined unless something else has ended the wait. */
async function explainLoss(runId: string, interruptId: string): Promise<string | undefined> {
  const page = await client.listTasks({ runId, waits: true, latest: true }).catch(() => undefined);
  const wait = page?.waits.findLast((each) => each.interruptId === interruptId);
  if (wait?.status === "timed-out") return "The wait had already timed out.";
  if (wait?.status !== "ended" && wait?.status !== "invalid") {
    const run = (await client.get({ runId }).catch(() => undefined))?.run;
    return run?.superseded === "replaced"
      ? "Newer input had gone to the thread, and replaced the question."
      : undefined;
  }
  if (!wait.answer) return "The wait had already ended.";
  return `${formatAnswerer(wait.answer) || "Someone"} ${describeDecision(wait)} on ${formatTime(toMs(wait.answer.at))}.`;
}

function describeDecision({ kind, question, resultJson = "null" }: TimelineWait): string {
  if (kind !== "question" && kind !== "signal") return "ended the wait";
  const result: JsonValue = JSON.parse(resultJson);
  const { approved, input } = isObject(result) ? result : { approved: result, input: undefined };
  if (!question?.startsWith("Approve ") || typeof approved !== "boolean")
    return `answered ${formatPreview(resultJson)}`;
  if (!approved) return "rejected it";
  return input === undefined ? "approved it" : `approved it with the input ${formatPreview(JSON.stringify(input))}`;
}
