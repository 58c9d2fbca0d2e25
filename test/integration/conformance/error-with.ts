import { expect } from "vitest";
import type { AgentmaticError, ErrorCode } from "../../../src/errors.ts";

/** Matches an error by its code and a subset of its details, so that the message can be reworded. */
export function errorWith(code: ErrorCode, details: AgentmaticError["details"]): Error {
  return expect.objectContaining({ code, details: expect.objectContaining(details) });
}
