/** Puts the preview of a retry into plain words, for the command line and the console. */
import type { DiscardedCall, RetryPreview } from "../retry-api.ts";

const maxListedNames = 8;

/** Returns one sentence or two for each thing that an operator should know before the retry. */
export function describeRetryPreview(preview: RetryPreview): string[] {
  const { discarded, siblingCount, cleanedUp, finalFailure, unknownOutcomes = [] } = preview;
  const unknown = describeUnknownOutcomes(unknownOutcomes);
  const list = (label: string, isListed: (call: DiscardedCall) => boolean, consequence = "") => {
    const calls = discarded.filter(isListed);
    return calls.length > 0 ? [`${label}: ${listCalls(calls)}.${consequence && ` ${consequence}`}`] : [];
  };
  const answerCount = discarded.filter(({ status }) => status === "answered").length;
  const siblings = siblingCount === 1 ? "1 later call" : `${siblingCount} later calls`;
  return [
    ...(unknown ? [`This retry starts a task a second time: ${unknown}. Check that first.`] : []),
    ...(finalFailure ? [describeFinalFailure(finalFailure)] : []),
    ...list("Runs again with the same idempotency key", ({ newKey }) => !newKey),
    ...list(
      "Finished work that is discarded",
      ({ newKey, status }) => newKey && status === "finished",
      "Its effects are not undone, and happen again if the code reaches it.",
    ),
    ...list(
      "Unfinished work that is discarded",
      ({ newKey, status }) => newKey && !["finished", "answered", "cancelled"].includes(status),
      "It gets a new idempotency key, so an effect that it has already had can repeat.",
    ),
    ...list("Child runs that are cancelled", ({ status }) => status === "cancelled", "New ones start in their place."),
    ...list(
      "Signals that must be sent again",
      ({ name, status, id }) => name === "waitForSignal" && status === "finished" && id !== undefined,
    ),
    ...(answerCount > 0
      ? [`${answerCount === 1 ? "1 answer is" : `${answerCount} answers are`} discarded, and will be asked for again.`]
      : []),
    ...list(
      "Ran after a failure",
      ({ afterFailure }) => afterFailure === true,
      "If that undid an earlier task, retry from the earlier task instead.",
    ),
    ...(siblingCount > 0 ? [`${siblings} may not depend on this task, as with the other items of a loop.`] : []),
    ...(cleanedUp ? ["The cleanup handler has run. A retry does not take back what it has released."] : []),
  ];
}

export function describeFinalFailure({ name, from }: NonNullable<RetryPreview["finalFailure"]>): string {
  const advice = from
    ? "Retry from that task, or from an earlier one."
    : "Retry a workflow from an earlier task, or start a new run.";
  return `A plain retry can only replay the failure of "${name}", because another call followed it. ${advice}`;
}

/** Returns a clause about tasks with one attempt, or undefined if there are none. */
export function describeUnknownOutcomes(names: readonly string[]): string | undefined {
  if (names.length === 0) return undefined;
  const listed = names.slice(0, maxListedNames).map((name) => (name ? `"${name}"` : "a task"));
  const subject = listed.join(", ") + (names.length > maxListedNames ? " and others" : "");
  return names.length === 1
    ? `${subject} allows one attempt, and may have had its effect`
    : `${subject} allow one attempt, and may have had their effects`;
}

/** Counts the calls of one name, since a loop can have thousands. */
function listCalls(calls: readonly DiscardedCall[]): string {
  const byName = new Map<string | undefined, { readonly id: string | undefined; count: number }>();
  for (const { name, id } of calls) {
    const group = byName.get(name) ?? { id, count: 0 };
    group.count++;
    byName.set(name, group);
  }
  const labels = [...byName].map(([name, { id, count }]) => {
    const label = name === undefined ? "an agent, workflow, graph or child run" : `"${name}"`;
    return count > 1 ? `${label} (${count} calls)` : id === undefined ? label : `${label} (${id})`;
  });
  const more = labels.length - maxListedNames;
  return labels.slice(0, maxListedNames).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
