/** Asymmetric matchers that identify an error without depending on the wording of its message. */
import { expect } from "vitest";
import type { AgentmaticError, ErrorCode } from "../../src/errors.ts";

/** A name or value that a message must contain. A word or number does not match part of a longer one. */
export type Mention = string | number;

/** Matches a non-empty string that contains all of `mentions`, in any order. */
export function mentioning(...mentions: readonly Mention[]): string {
  const lookaheads = mentions.map((mention) => {
    const escaped = String(mention).replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
    if (typeof mention === "number") return `(?=.*(?<!\\d)${escaped}(?!\\d))`;
    return /^\w+$/.test(mention) ? `(?=.*\\b${escaped}\\b)` : `(?=.*${escaped})`;
  });
  return expect.stringMatching(new RegExp(`^${lookaheads.join("")}.`, "s"));
}

/** Matches an error that has this code and at least these details. */
export function errorWith(
  code: ErrorCode,
  details: AgentmaticError["details"] = {},
  ...mentions: readonly Mention[]
): Error {
  return expect.objectContaining({ code, details: expect.objectContaining(details), message: mentioning(...mentions) });
}

/** Matches the `InvalidArgument` error for a field. */
export function invalidField(field: string, ...mentions: readonly Mention[]): Error {
  return errorWith("InvalidArgument", { field }, ...mentions);
}

/** Like `invalidField`, for a field that can be invalid for several reasons. */
export function invalidBecause(field: string, reason: string, ...mentions: readonly Mention[]): Error {
  return errorWith("InvalidArgument", { field, reason }, ...mentions);
}

/** Matches the error of a run whose node threw an error that matches `cause`. */
export function nodeFailedWith(cause: Error): Error {
  return expect.objectContaining({ code: "NodeFailed", cause });
}
