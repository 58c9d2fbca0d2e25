/** Turns a child's result or questions into log entries, so that the parent never has to read the child's thread. */

import { AgentmaticError, type ErrorValue, errorValue } from "../../errors.ts";
import { readRejectionReason } from "../../run/classify-run-end.ts";
import { isHaltingError } from "../../run/errors/halting-refusals.ts";
import { hashJson } from "../../run/request/metadata.ts";
import type { ResidencyRule, RunRecord } from "../../run/run-record.ts";
import type { ThreadHead } from "../../run/store/thread-claim-types.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { decodeValue, stringifyTagged } from "../../storage/checkpoint/codec/state-codec.ts";
import {
  interruptsIn,
  needsAnswer,
  pendingInterrupts,
} from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { attributeBudgetError, hasParentTimedOut } from "../../storage/waits/children/child-limits.ts";
import type { ChildLog } from "../../storage/waits/children/child-log.ts";
import {
  breakpointPrefix,
  type ChildTry,
  type EndEntry,
  type LogEntry,
} from "../../storage/waits/children/child-log-entries.ts";
import { type Child, currentTry } from "../../storage/waits/children/child-log-state.ts";
import { readChildUsage } from "../../storage/waits/children/read-child-usage.ts";
import { readStricterRule } from "../../storage/waits/children/restricted-results.ts";
import { readProperty } from "../../util/read-property.ts";
import { readExtras } from "./child-run-request.ts";

/** Keeps an entry within one document. The parent asks the others once these are answered. */
const maxQuestions = 20;
const maxInlineQuestionChars = 400;
const maxRejectionChars = 300;

interface OpenQuestion {
  readonly responseSchema?: object | undefined;
  readonly id: string;
  readonly value: unknown;
  /** Set if the question comes from a descendant that rejected an answer. */
  readonly rejection?: string | undefined;
}

export async function buildEndEntry(host: ChildHost, log: ChildLog, child: ChildTry, end: RunEnd): Promise<EndEntry> {
  const { runId, attempt, status } = end;
  const values = end.live?.values ?? (end.values ? decodeValue(end.values) : {});
  // A refused child's rule is not passed to its parent: the child has no data, and no worker may be available inside that rule.
  const wasRefused = end.checkpointId === null && end.error?.code === "ResidencyViolation";
  const residency = wasRefused ? undefined : await readStricterRule(host, log, child);
  const fields = { runId, attempt, usage: await readChildUsage(host, log, child, end, values), residency };
  if (status !== "succeeded") return { ...(await buildUnsuccessfulEntry(host, log, child, end, residency)), ...fields };
  try {
    return {
      type: "end",
      ...child,
      ...fields,
      status,
      result: await log.writePayload(stringifyTagged(values, "output"), residency && 0),
    };
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "StateNotSerializable")) throw thrown;
    return { ...(await buildFailureEntry(log, child, errorValue(thrown), residency)), ...fields };
  }
}

async function buildUnsuccessfulEntry(
  host: ChildHost,
  log: ChildLog,
  child: ChildTry,
  end: RunEnd,
  residency: ResidencyRule | undefined,
): Promise<EndEntry> {
  const current = log.state.children[child.index]!;
  if (current.cancelError) return await buildFailureEntry(log, child, current.cancelError);
  let error: ErrorValue = end.error ?? {
    code: "Internal",
    message: `The run ended as ${end.status} without an error.`,
  };
  if (error.code === "BudgetExceeded")
    error = attributeBudgetError(error, log.state, current, await readExtras(log, current));
  const timedOutWithParent = error.code === "DeadlineExceeded" && hasParentTimedOut(current, host.ports.clock.wallMs());
  return {
    ...(await buildFailureEntry(log, child, error, residency)),
    ...(timedOutWithParent && { timedOutWithParent }),
    ...(isHaltingError(error) && { haltedAtMs: host.ports.clock.wallMs() }),
    status: end.status === "cancelled" ? end.status : "failed",
  };
}

export async function buildFailureEntry(
  log: ChildLog,
  child: ChildTry,
  error: ErrorValue,
  residency?: ResidencyRule,
): Promise<EndEntry> {
  const status = error.code === "Cancelled" ? "cancelled" : "failed";
  return {
    type: "end",
    ...child,
    status,
    result: await log.writePayload(stringifyTagged(error, "error"), residency && 0),
  };
}

/** Returns no entry if the log already has the paused child's questions. `child` is a copy from before its run was read. */
export async function buildQuestionEntries(
  host: ChildHost,
  log: ChildLog,
  child: Child,
  paused: RunRecord,
): Promise<LogEntry[]> {
  const { saver, ports } = host;
  const { revision, questions: known } = child;
  const open = await readOpenQuestions(saver, paused);
  const findKnown = (id: string) => known.find((question) => question.id === id);
  if (open.length === known.length && open.every(({ id }) => findKnown(id))) return [];
  const error = child.lastAnswerKey ? paused.state.outcome?.error : undefined;
  const ownRejection = (id: string) =>
    error?.details?.field === `resume.${id}` ? readRejectionReason(error) : undefined;
  const residency = await readStricterRule(host, log, child);
  const write = (value: unknown) =>
    log.writePayload(stringifyTagged(value, "interrupt"), residency ? 0 : maxInlineQuestionChars);
  const describe = async ({ id, value, responseSchema, rejection = ownRejection(id) }: OpenQuestion) => ({
    id,
    rejection: rejection?.slice(0, maxRejectionChars),
    key: hashJson([log.idOf(child), id, revision], 16),
    value: await write(value),
    ...(responseSchema && { responseSchema: await write(responseSchema) }),
    residency,
  });
  const questions = await Promise.all(open.map((question) => findKnown(question.id) ?? describe(question)));
  return [{ type: "questions", ...currentTry(child), revision, atMs: ports.clock.wallMs(), questions }];
}

/** A breakpoint raises no interrupt, so it gets a question of its own. The parent would otherwise wait without a reason. */
async function readOpenQuestions(saver: Saver, paused: RunRecord): Promise<OpenQuestion[]> {
  const { runId, threadId, graph } = paused.spec;
  const head = await saver.get(threadId, "");
  const interrupts = head ? pendingInterrupts(head) : [];
  if (!head || interrupts.length > 0) {
    const rejected: Record<string, string> = {};
    for (const { value, wait } of interrupts)
      if (wait?.kind === "child") Object.assign(rejected, readProperty(value, "rejectedAnswers"));
    const questions = interrupts.filter(needsAnswer).slice(0, maxQuestions);
    const raised = interruptsIn(head?.writes ?? []);
    const schemaOf = (id: string) => raised.find((each) => each.id === id)?.responseSchema;
    return questions.map(({ id, value }) => ({ id, value, responseSchema: schemaOf(id), rejection: rejected[id] }));
  }
  if ((await saver.getRun(runId, { omitInput: true }))?.state.revision !== paused.state.revision) return [];
  return [{ id: breakpointId(paused, head.checkpoint), value: { type: "breakpoint", graph: graph.name, threadId } }];
}

/** Names one stop at a breakpoint. Before release 0.9 each had a record of its own, whose ID the checkpoint still has. */
export function breakpointId({ spec, state }: RunRecord, head: Pick<ThreadHead, "runId" | "checkpointId">): string {
  return breakpointPrefix + (head.runId === spec.runId && state.woken ? head.checkpointId : head.runId);
}
