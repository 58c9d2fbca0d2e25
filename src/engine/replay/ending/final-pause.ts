/** Builds the interrupts with which a function pauses, and refuses a pause that would lose a signal or an answer. */
import type { AgentmaticError } from "../../../errors.ts";
import { needsAnswer } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { GraphInterrupt, type Interrupt } from "../../graph/nodes/node-context.ts";
import type { Call } from "../call.ts";
import { findChangedRace } from "../changed-race.ts";
import { refusal } from "../identity/problems.ts";
import type { KernelState } from "../kernel-state.ts";
import { markPromiseRaces } from "../promise-races.ts";

/** Returns an error if a race has changed since an earlier execution. Call it only if every branch was blocked at the pause. */
export function checkRaces(kernel: KernelState): AgentmaticError | undefined {
  const { attempt, log, open, earlierPauses, position } = kernel;
  if (kernel.oldCalls) return undefined;
  const isNewWait = ({ request, slot }: Call) => request.kind === "wait" && !earlierPauses.find(slot);
  const newWaits = [...open.paused].filter(([call]) => isNewWait(call));
  return findChangedRace(attempt, log, newWaits, new Set(position.listAhead()));
}

/** Whether the function pauses at a new question, although it has not used its last two answers. */
export function ignoresAnswers({ attempt, earlierPauses, names, open }: KernelState, pause: GraphInterrupt): boolean {
  if (!earlierPauses.hasConsecutiveUnusedAnswers(names.reached)) return false;
  const { questions } = attempt.options.scope;
  const raised = [pause.interrupts, ...open.paused.values()].flat();
  return raised.some((each) => needsAnswer(each) && !questions!.has(each.id));
}

export function unusedAnswersError(): AgentmaticError {
  const text =
    "No answer reaches this function's interrupt, because its value has changed after each of the last two. Build a value that has a timestamp, a random part or a model's draft in a task, and then retry the run.";
  return refusal("replay-answer-unused", text);
}

/** Adds the interrupts of earlier pauses that must stay open. */
export function mergeInterrupts(kernel: KernelState, raised: readonly Interrupt[]): GraphInterrupt {
  const { log, open, earlierPauses, names, position } = kernel;
  kernel.dryCalls?.onPause?.(open.paused.keys());
  const byId = new Map<string, Interrupt>();
  const storedSeq = Math.max(position.highestSeq, log.newestSeq);
  const own = raised.map((each) =>
    needsAnswer(each) ? { ...each, signature: { storedSeq, ...each.signature } } : each,
  );
  for (const each of [...own, ...earlierPauses.listStillOpen(names.reached)])
    if (!byId.has(each.id)) byId.set(each.id, each);
  return new GraphInterrupt(markPromiseRaces([...byId.values()], open.paused));
}
