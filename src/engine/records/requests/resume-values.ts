/** Describes a caller's resume values, and the IDs of the interrupts that they answer. */

import type { RetryFromOptions } from "../../../run/api/retry-api.ts";

/** A value for the only pending interrupt, values by interrupt ID, or no value (just continue). */
export type ResumeValues =
  | { readonly kind: "one"; readonly value: unknown }
  | { readonly kind: "byId"; readonly values: Readonly<Record<string, unknown>> }
  | { readonly kind: "none" };

/** The stored input of a resume run: the resume values, plus the `update` and `goto` of the caller's Command. */
export interface ResumeInput {
  readonly answers: ResumeValues;
  readonly update?: unknown;
  readonly goto?: readonly unknown[];
  readonly retryFrom?: RetryFromInput;
  readonly afterCleanup?: boolean;
  /** Set if the answers come from an end user, who may not give staff approvals. */
  readonly isEndUser?: boolean;
}

export interface RetryFromInput extends RetryFromOptions {
  /** Keys the write that applies the request. A plain retry can repeat this input under another run ID. */
  readonly id: string;
  /** Set by a repair: the siblings that have failed run again too. */
  readonly rerunsFailures?: boolean;
  /** The step that the request was checked against. */
  readonly checkpointId: string;
}

/** As in LangGraph.js, an object whose keys all look like interrupt IDs is treated as a map of resume values by ID. */
export function toResumeValues(resume: unknown): ResumeValues {
  const keys = typeof resume === "object" && resume !== null && !Array.isArray(resume) ? Object.keys(resume) : [];
  if (keys.length > 0 && keys.every((key) => /\|.*!\d+$/s.test(key))) {
    return { kind: "byId", values: resume as Record<string, unknown> };
  }
  return { kind: "one", value: resume };
}

export function interruptId(taskId: string, index: number): string {
  return `${taskId}!${index}`;
}
