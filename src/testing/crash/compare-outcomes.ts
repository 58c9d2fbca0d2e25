/** Captures and compares the outcomes of crash scenarios. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import type { ErrorValue } from "../../errors.ts";
import { readStateSnapshot } from "../../sdk/state-graph/results/read-state-snapshot.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { deepEquals, formatValue } from "../assert.ts";

export interface CheckpointOutcome {
  readonly step: number;
  readonly source: string;
  readonly next: readonly string[];
  readonly values: unknown;
}

export interface Outcome {
  /** The status of the last run. */
  readonly status: string;
  readonly error: ErrorValue | undefined;
  readonly values: unknown;
  /** The pending interrupts. */
  readonly interrupts: readonly unknown[];
  /** The root graph's checkpoints, oldest first. */
  readonly checkpoints: readonly CheckpointOutcome[];
  readonly effects?: unknown;
}

const pageSize = 500;

/** Returns the thread's root checkpoints, oldest first. */
export async function readCheckpoints(plan: Plan, saver: Saver, threadId: string): Promise<CheckpointOutcome[]> {
  const all: CheckpointOutcome[] = [];
  for (let before: string | undefined; ; ) {
    const stored = await saver.list({ threadId, ns: "", limit: pageSize, ...(before === undefined ? {} : { before }) });
    for (const checkpoint of stored) {
      const { step, source, next, tasks, values } = await readStateSnapshot(plan, checkpoint);
      // Compare all scheduled tasks, because which results were stored individually depends on completion order.
      all.unshift({ step, source, next: tasks.length > 0 ? tasks.map(({ name }) => name) : next, values });
    }
    before = stored.at(-1)?.checkpoint.checkpointId;
    if (before === undefined || stored.length < pageSize) return all;
  }
}

/**
 * Describes the first difference, such as "state.count is 1, but was 2". Returns undefined if the outcomes are equal.
 */
export function describeDifference(actual: Outcome, expected: Outcome): string | undefined {
  const describe = (what: string, a: unknown, b: unknown) => `${what} is ${formatValue(a)}, but was ${formatValue(b)}`;
  if (actual.status !== expected.status || actual.error?.code !== expected.error?.code) {
    const status = ({ status, error }: Outcome) => `${status} ${error?.code ?? ""}`;
    return describe("status", status(actual), status(expected));
  }
  const at = findDifference(actual.values, expected.values);
  if (at) return describe(`${["state", ...at.path].join(".")}`, at.actual, at.expected);
  if (!deepEquals(actual.interrupts, expected.interrupts))
    return describe("the list of pending interrupts", actual.interrupts, expected.interrupts);
  const effects = findDifference(actual.effects, expected.effects);
  if (effects) return describe(["effects()", ...effects.path].join("."), effects.actual, effects.expected);
  if (actual.checkpoints.length !== expected.checkpoints.length) {
    return describe("the number of checkpoints", actual.checkpoints.length, expected.checkpoints.length);
  }
  for (const [index, checkpoint] of actual.checkpoints.entries()) {
    const step = findDifference(checkpoint, expected.checkpoints[index]);
    if (step) return describe([`checkpoint ${checkpoint.step}`, ...step.path].join("."), step.actual, step.expected);
  }
  return undefined;
}

interface Difference {
  readonly path: readonly string[];
  readonly actual: unknown;
  readonly expected: unknown;
}

/** Returns the path to the first differing value, or undefined if the values are equal. */
function findDifference(actual: unknown, expected: unknown): Difference | undefined {
  if (deepEquals(actual, expected)) return undefined;
  if (!isPlainContainer(actual) || !isPlainContainer(expected) || Array.isArray(actual) !== Array.isArray(expected))
    return { path: [], actual, expected };
  for (const key of new Set([...Object.keys(actual), ...Object.keys(expected)])) {
    const inner = findDifference(actual[key], expected[key]);
    if (inner) return { ...inner, path: [key, ...inner.path] };
  }
  return { path: [], actual, expected };
}

function isPlainContainer(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null || Array.isArray(value);
}
