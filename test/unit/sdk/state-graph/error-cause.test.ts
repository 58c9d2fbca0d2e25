import { expect, test } from "vitest";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import type { RunView } from "../../../../src/run/api/runs-api.ts";
import { runErrorValue } from "../../../../src/run/errors/run-error-value.ts";
import { flattenCauses, originOf, serializeCause } from "../../../../src/run/errors/serialize-error-cause.ts";
import { redactRun } from "../../../../src/run/residency/cross-zone/redacted-runs-api.ts";

test("with a checkpointer, the cause is the original error and a copy is stored", async () => {
  const thrown = Object.assign(new Error("no credit"), { statusCode: 402, headers: { authorization: "key" } });
  const checkpointer = new MemorySaver();
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("bill", () => Promise.reject(thrown))
    .addEdge(START, "bill")
    .compile({ checkpointer });
  const error = await graph.invoke({}, { threadId: "t", runId: "r" }).catch((caught) => caught);
  expect(error.cause).toBe(thrown);
  expect((await checkpointer.getRun("r"))?.state.outcome?.error?.cause).toEqual({
    name: "Error",
    message: "no credit",
    encoded: expect.any(String),
    status: 402,
    stack: expect.stringContaining("error-cause.test.ts:"),
  });
});

test("long and circular chains are bounded and keep their root cause", () => {
  const root = new Error("x".repeat(10_000));
  let outer = root;
  for (let depth = 0; depth < 30; depth++) outer = new Error("wrapper", { cause: outer });
  root.cause = outer;
  const causes = flattenCauses(serializeCause(outer));
  expect(causes).toHaveLength(8);
  expect(causes.at(-1)?.message).toBe("x".repeat(2_000));
});

test("message lines are not mistaken for stack frames", () => {
  expect(originOf(serializeCause(new Error("meet\n    at Ada's (10:30:00)")))).toContain("error-cause.test.ts:");
});

test("a run seen from outside its zone has no cause", () => {
  const error = runErrorValue(new AgentmaticError("NodeFailed", "failed", { cause: new Error("Ada") }));
  const run = { runId: "eu::r", threadId: "eu::t", status: "failed", history: [], error } as unknown as RunView;
  expect(redactRun(run, {}).error).toEqual({ code: "NodeFailed", message: expect.any(String) });
});

test("a store driver's error is not stored", () => {
  expect(
    runErrorValue(new AgentmaticError("DataLoss", "corrupt", { cause: new Error("driver") })).cause,
  ).toBeUndefined();
});

test("an error from another copy of the package keeps its details and retry delay", () => {
  const fields = { name: "AgentmaticError", code: "CircuitOpen", details: { node: "a" }, retryAfterMs: 5 };
  expect(AgentmaticError.from(Object.assign(new Error("open"), fields))).toMatchObject(fields);
});
