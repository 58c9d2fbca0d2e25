/** Validates resume values, and reopens the interrupts whose values were invalid. */

import { AgentmaticError } from "../../../errors.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { readResumeValues } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import type { InterruptOptions } from "../../graph/nodes/node-context.ts";
import { isThenable, type StandardIssue } from "../../graph/standard-schema.ts";

/** Thrown when a resume value fails its schema. The run fails and the interrupt becomes pending again. */
export class InvalidResumeValue extends Error {
  /** The ID of the first interrupt with an invalid value. */
  readonly id: string;
  /** What is wrong with that value. */
  readonly issue: string;
  /** The IDs of all interrupts whose values were rejected concurrently. */
  ids: Set<string>;

  constructor(id: string, issue: string) {
    super(`resume.${id}: ${issue}`);
    // Agents detect this error by name, possibly from another copy of the package.
    this.name = "RefusedAnswer";
    this.id = id;
    this.issue = issue;
    this.ids = new Set([id]);
  }

  /** Shares one ID set between errors, so that whichever propagates reports all invalid values. */
  mergeInto(all: Set<string>): void {
    for (const id of this.ids) all.add(id);
    this.ids = all;
  }
}

export function validateResumeValue<Answer>(
  id: string,
  answer: unknown,
  schema: NonNullable<InterruptOptions<Answer>["schema"]>,
): Answer {
  const result = schema["~standard"].validate(answer);
  if (isThenable(result)) {
    result.then(undefined, () => undefined);
    throw new AgentmaticError(
      "Unsupported",
      "interrupt: asynchronous schemas cannot validate a resume value; use a synchronous schema",
    );
  }
  if (!result.issues) return result.value;
  throw invalidResumeValue(id, result.issues);
}

/** Names the field of the first issue. */
export function invalidResumeValue(id: string, [first]: readonly StandardIssue[]): InvalidResumeValue {
  const path = (first?.path ?? []).map((part) => String(typeof part === "object" ? part.key : part)).join(".");
  return new InvalidResumeValue(
    id,
    `${path === "" ? "" : `${path}: `}${first?.message ?? "does not match the interrupt's schema"}`,
  );
}

/** Returns replacement writes without the given resume values, which makes their interrupts pending again. */
export function reopenInterrupts(pendingWrites: readonly TaskWrites[], ids: ReadonlySet<string>): TaskWrites[] {
  return pendingWrites.flatMap((write) => {
    const answers = write.kind === "resume" ? readResumeValues(write) : [];
    const remaining = answers.filter(({ id }) => !ids.has(id));
    return remaining.length === answers.length ? [] : [{ ...write, data: encodeValue(remaining, "resume") }];
  });
}
