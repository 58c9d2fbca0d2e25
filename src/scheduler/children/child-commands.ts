/** Carries out a log's signals, answers and follow-ups. Each has a derived ID, so repeating it has no effect. */

import { AgentmaticError, type ErrorValue, errorValue } from "../../errors.ts";
import { deriveRunId } from "../../run/derived-ids/derive-run-id.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { allowsRegion, intersectRules } from "../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../run/residency/thread-rule-store.ts";
import { currentGraph, isTerminal, type RunRecord } from "../../run/run-record.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import { maxUnconsumedBytes, maxUnconsumedMessages, minRememberedKeys } from "../../run/store/wait-store-interface.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import type { ChildLog } from "../../storage/waits/children/child-log.ts";
import { breakpointPrefix, type ChildTry, type CommandEntry } from "../../storage/waits/children/child-log-entries.ts";
import type { Child } from "../../storage/waits/children/child-log-state.ts";
import {
  mustDropFollowUp,
  mustPostponeFollowUp,
  postponedReason,
} from "../../storage/waits/children/follow-up-postponement.ts";
import { sendSignal } from "../../storage/waits/messages/send-signal.ts";
import { signalTopic } from "../../storage/waits/messages/stored-messages.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { inheritOptions } from "../../storage/waits/resumes/inherit-options.ts";
import { readLatestAnswer } from "../../storage/waits/resumes/read-latest-answer.ts";
import { readWriter } from "../../storage/waits/thread-runs/read-writer.ts";
import { breakpointId } from "./child-outcomes.ts";
import { buildAnswerOptions } from "./child-run-request.ts";

type Command<Type> = Extract<CommandEntry, { readonly type: Type }>;

/** Returns false if the command must be tried again later. */
export async function executeCommand(host: ChildHost, log: ChildLog, command: CommandEntry): Promise<boolean> {
  if (command.type === "follow-up") return await startFollowUp(host, log, command);
  if (command.type === "signal" && command.lateKey) return await storeLateSignal(host, log, command);
  const child = log.state.children[command.index]!;
  // A retried child needs its unsent signals, but asks its questions again.
  const mayBeDropped = command.type === "answer";
  if (child.end || child.cancelError) return mayBeDropped;
  if (!(await host.isInRegion(log.idOf(command)))) return false;
  try {
    await narrowToParent(host, log, command);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ResidencyViolation")) throw thrown;
    await failChild(log, command, errorValue(thrown));
    return mayBeDropped;
  }
  await (command.type === "signal" ? forwardSignal(host, log, command) : forwardAnswer(host, log, command));
  return mayBeDropped || !child.cancelError;
}

/** Repeats the sent signals that a paused child still awaits. In Redis Cluster, its thread can go back in time without the log (P32). */
export async function resendLostSignals(host: ChildHost, log: ChildLog, child: Child, run: RunRecord): Promise<void> {
  const { pause } = run.state;
  if (!pause || pause.dueMs === 0) return;
  const awaited = (child.sentSignals ?? []).filter(
    (command) => command.type === "signal" && pause.topics.includes(signalTopic(command.name)),
  );
  // A store that has forgotten a signal's key would deliver it twice.
  if (awaited.length === 0 || (await host.saver.waits.readMail(run.spec.threadId)).seen > minRememberedKeys) return;
  for (const command of awaited) await executeCommand(host, log, command);
}

/**
 * A command carries the parent's data, whose rule may have been narrowed since the child's admission. Throws
 * `ResidencyViolation`, and changes nothing, if no worker could then continue or even cancel the child.
 */
async function narrowToParent(host: ChildHost, log: ChildLog, child: ChildTry): Promise<void> {
  const childId = log.idOf(child);
  const rules = new ThreadRuleStore(host.saver, host.ports.ids);
  const parentRule = await rules.get(log.parent.threadId);
  if (!parentRule) return;
  const own = await rules.get(childId);
  if (own?.regions.every((region) => allowsRegion(parentRule, region))) return;
  const run = await host.saver.getRun(childId);
  if (run) {
    const { name, version } = currentGraph(run);
    const graph = await host.resolveGraph(name, childId, version);
    host.checkPlaceable?.({ ...run.spec, graph, residency: intersectRules(own, parentRule)! });
  }
  await rules.narrow(childId, undefined, parentRule);
}

function failChild(log: ChildLog, { index, retries }: ChildTry, error: ErrorValue): Promise<void> {
  return log.append([{ type: "cancel", index, retries, cause: "error", error }]);
}

/** A signal is retried while the child has too many unconsumed ones. A child that awaits an undelivered signal would deadlock, so it fails. */
async function forwardSignal(host: ChildHost, log: ChildLog, command: Command<"signal">): Promise<void> {
  const send = () =>
    sendToChild(host, log, command).catch((thrown: unknown) => {
      if (AgentmaticError.is(thrown, "ResourceExhausted") && thrown.details.limit === "signals") return thrown;
      throw thrown;
    });
  const full = await send();
  if (!full) return;
  if (!(await awaitsUnsentSignal(host, log, command))) throw full;
  // The child may have consumed its signals just before it began to wait.
  if (!(await send())) return;
  const message = `it awaits a signal, but it has too many others that it has not consumed. The limit is ${maxUnconsumedMessages} signals of ${maxUnconsumedBytes} bytes in total.`;
  await failChild(log, command, { code: "ResourceExhausted", message });
}

/** Leaves the signal with the ended child, which lists it among its `unhandledSignals`. It is dropped if the child cannot keep it. */
async function storeLateSignal(host: ChildHost, log: ChildLog, command: Command<"signal">): Promise<boolean> {
  const childId = log.idOf(command);
  const run = await host.saver.getRun(childId, { omitInput: true });
  if (run?.spec.parent?.runId !== log.parent.runId) return true;
  if (!(await host.isInRegion(childId))) return false;
  try {
    await narrowToParent(host, log, command);
    await sendToChild(host, log, command);
  } catch (thrown) {
    if (isInfrastructureError(thrown) && !AgentmaticError.is(thrown, "ResourceExhausted")) throw thrown;
  }
  return true;
}

async function awaitsUnsentSignal({ saver }: ChildHost, log: ChildLog, { index }: ChildTry): Promise<boolean> {
  const childId = log.idOf({ index });
  const pause = (await saver.getRun(childId, { omitInput: true }))?.state.pause;
  const waits = pause && pause.dueMs !== 0 ? pendingWaits(await readWaitingHead(saver, childId)) : [];
  if (waits.some(({ wait }) => wait.kind !== "signal")) return false;
  const awaited = new Set(waits.map(({ wait }) => wait.signal));
  const commands = [...log.state.commands.values()];
  return commands.some((each) => each.type === "signal" && each.index === index && awaited.has(each.name));
}

async function sendToChild(host: ChildHost, log: ChildLog, command: Command<"signal">): Promise<void> {
  const { saver, ports } = host;
  const { owner } = log.state.origins.get(log.state.children[command.index]!.start.origin)!;
  const { memoryScope: _scope, ...sender } = owner;
  const options = { idempotencyKey: command.lateKey ?? command.key, ...sender };
  const payload = await log.readPayload(command.value);
  await sendSignal(saver, { threadId: log.idOf(command), name: command.name, payload, options }, ports);
}

async function forwardAnswer(host: ChildHost, log: ChildLog, command: Command<"answer">): Promise<void> {
  const { saver } = host;
  const threadId = log.idOf(command);
  const [run, answering] = await Promise.all([
    saver.getRun(threadId),
    readWriter(saver, log.parent.threadId, command.answeredIn),
  ]);
  if (!run) return;
  const { name, version } = currentGraph(run);
  const values = await log.readPayload<object>(command.value);
  const breakpoint = Object.keys(values).find((id) => id.startsWith(breakpointPrefix));
  // The child has been continued already, and may have stopped at another breakpoint.
  const head = breakpoint && run.state.pause && (await saver.head(threadId));
  if (breakpoint && !(head && breakpoint === breakpointId(run, head))) return;
  const approver = answering && (await readLatestAnswer(saver, answering));
  const subject = approver?.subject ?? approver?.user ?? approver?.caller;
  try {
    await host.start({
      ...(command.inherited && (await buildAnswerOptions(host, log, log.state.children[command.index]!, run))),
      runId: deriveRunId(threadId, `~answer-${command.key}`),
      threadId,
      graph: await host.resolveGraph(name, threadId, version),
      kind: "resume",
      input: encodeValue(breakpoint ? { kind: "none" } : { kind: "byId", values }),
      events: [],
      ...(subject && { subject }),
    });
  } catch (thrown) {
    const reason = AgentmaticError.is(thrown, "FailedPrecondition") && thrown.details.reason;
    // Another process may have sent the answer, with timeouts computed at a different time.
    if (reason !== "cancelled" && reason !== "stale-answer" && !AgentmaticError.is(thrown, "AlreadyExists"))
      throw thrown;
  }
}

/**
 * Returns true only once the follow-up's run has paused or ended. If another turn overtakes that run, it cancels itself and must
 * be submitted again.
 */
async function startFollowUp(host: ChildHost, log: ChildLog, command: Command<"follow-up">): Promise<boolean> {
  const { saver, ports } = host;
  const { threadId } = log.parent;
  const parent = await saver.getRun(log.parent.runId);
  if (parent?.spec.threadId !== threadId) return true;
  const { runId, run } = await findFollowUp(saver, log, command);
  if (run) return isTerminal(run.state.status);
  if (await activeRun(saver, threadId)) return false;
  const head = await saver.get(threadId, "");
  if (await mustPostponeFollowUp(saver, head, ports.clock.wallMs())) return false;
  const input = await log.readEncoded(command.value);
  if (await mustDropFollowUp(saver, head, input)) return true;
  const { webhook: _webhook, parent: _parent, ...options } = inheritOptions(parent.spec, "retry");
  const graph = await host.resolveGraph(parent.spec.graph.name, threadId, undefined);
  await host.start({ ...options, runId, threadId, graph, kind: "input", input, events: [], whenBusy: "hold" });
  return false;
}

/** Returns the ID of the first try that was not postponed, and its run if it has been admitted. */
async function findFollowUp(
  saver: Saver,
  log: ChildLog,
  command: Command<"follow-up">,
): Promise<{ readonly runId: string; readonly run: RunRecord | undefined }> {
  for (let tries = 0; ; tries++) {
    const runId = deriveRunId(log.idOf(command), `~follow-up${command.key}${tries > 0 ? `-${tries}` : ""}`);
    const run = await saver.getRun(runId);
    if (run?.state.outcome?.error?.details?.reason !== postponedReason) return { runId, run };
  }
}
