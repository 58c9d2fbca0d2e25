/** Errors, metadata and schedule inputs must not reach a caller who may not read the thread's state. */
import { inspect } from "node:util";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/mod.ts";
import { restrictToPermission } from "../../../../src/run/auth/permissions.ts";
import { residency, startCluster } from "./eu-cluster.ts";

const secret = "confidential";

/** Prints a call's result or error, with its causes. */
async function outcomeOf(call: Promise<unknown>): Promise<string> {
  return inspect(await call.catch((thrown: unknown) => thrown), { depth: null });
}

test("a thread's later rule hides the errors of its earlier runs", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, outsiders } = await startCluster(stack);
  const failing = { graph: "g", runId: "t", input: { text: "again" } };
  await runs.submit({ graph: "g", threadId: "t", input: { text: secret } });
  await runs.submit(failing);
  await runs.wait("t");
  await runs.submit({ graph: "g", threadId: "t", context: { residency } });
  expect(await outcomeOf(runs.get("t"))).toContain(secret);
  for (const outside of outsiders) {
    expect(await outside.get("t")).toMatchObject({ status: "failed" });
    const calls = [outside.get("t"), outside.list(), outside.cancel("t"), outside.submit(failing)];
    for (const outcome of await Promise.all(calls.map(outcomeOf))) expect.soft(outcome).not.toContain(secret);
  }
});

test("a graph's own rule hides the input of its schedules", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, outsiders } = await startCluster(stack);
  const run = { graph: "eu-only", input: { text: secret } };
  await runs.putSchedule({ scheduleId: "s", atMs: Date.now() + 3_600_000, run });
  expect(await runs.schedules()).toMatchObject([{ run }]);
  for (const outside of outsiders) expect((await outside.schedules())[0]?.run).toEqual({ graph: "eu-only" });
});

test("a reducer's error needs the read permission", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs } = await startCluster(stack);
  await runs.submit({ graph: "g", runId: "t", input: { text: secret } });
  await runs.wait("t");
  const update = { threadId: "t", values: { text: "again" } };
  expect(await outcomeOf(runs.updateState(update))).toContain(secret);
  expect(await outcomeOf(restrictToPermission(runs, "run").updateState(update))).not.toContain(secret);
});

test("an unclassified admission error keeps the run ID for a retry, also when redacted", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, runs, outsiders } = await startCluster(stack);
  saver.admit = () => Promise.reject(new AgentmaticError("Internal", "connection reset"));
  for (const api of [runs, outsiders[1]!]) {
    const submitted = api.submit({ graph: "g", context: { residency } });
    await expect(submitted).rejects.toMatchObject({ code: "Internal", details: { runId: expect.any(String) } });
  }
});

test("a custom RunsApi without move() can still be restricted", async () => {
  await using stack = new AsyncDisposableStack();
  const { move: _move, ...custom } = (await startCluster(stack)).runs;
  await expect(restrictToPermission(custom, "run").move?.("r")).rejects.toMatchObject({ code: "Unsupported" });
});
