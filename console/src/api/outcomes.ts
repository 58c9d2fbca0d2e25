/** Holds the results of the user's actions. Each stays until the user dismisses it, even if its question, dialog or page is gone. */
import { useSyncExternalStore } from "react";

interface Outcome {
  readonly id: string;
  readonly runId?: string;
  readonly tone: "info" | "warn" | "bad";
  readonly title: string;
  readonly text: string;
}

let outcomes: readonly Outcome[] = [];
const listeners = new Set<() => void>();

export function useOutcomes(): readonly Outcome[] {
  return useSyncExternalStore(subscribe, () => outcomes);
}

/** Replaces the outcome with the same ID. */
export function postOutcome(outcome: Outcome): void {
  publish([...outcomes.filter(({ id }) => id !== outcome.id), outcome]);
}

export function hasOutcome(text: string): boolean {
  return outcomes.some((outcome) => outcome.text === text);
}

export function dismissOutcome(outcomeId: string): void {
  publish(outcomes.filter(({ id }) => id !== outcomeId));
}

function publish(next: readonly Outcome[]): void {
  outcomes = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}
