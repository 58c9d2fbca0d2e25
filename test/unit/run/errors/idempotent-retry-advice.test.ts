import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { withRetryRunId, withRetryThreadId } from "../../../../src/run/errors/idempotent-retry-advice.ts";

test("outer retry advice replaces inner advice and keeps the whole original message", () => {
  const error = new AgentmaticError("Unavailable", "The store is down; run doctor");
  const received = new AgentmaticError("Unavailable", withRetryRunId(error, "r").message);
  expect(withRetryThreadId(received, "t").message).toBe(withRetryThreadId(error, "t").message);
});
