/** P5 (docs/internals/protocol.md): the lease is checked before each task, not once per superstep. */
import { expect, test } from "vitest";
import type { HeldLease } from "../../../../src/engine/driver/lease-keeper.ts";
import { executeRun } from "../../../../src/engine/driver/run-attempt.ts";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { CancellationScope } from "../../../../src/engine/scope/cancellation-scope.ts";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";

const started: string[] = [];
const plan: Plan = new StateGraph({ go: Annotation<boolean>() })
  .addNode("a", () => void started.push("a"))
  .addNode("b", () => void started.push("b"))
  .addNode("c", () => void started.push("c"))
  .addEdge(START, "a")
  .addEdge(START, "b")
  .addEdge(START, "c")
  .plan({ name: "fan-out" });

async function execute(lease: HeldLease, scope: CancellationScope = new CancellationScope()) {
  started.length = 0;
  const saver = new MemorySaver();
  const graph = { name: plan.name, version: plan.version };
  const fields = { threadId: "t", graph, kind: "input" as const, input: encodeValue({ go: true }), maxSteps: 9 };
  const spec = buildRunSpec(fields, systemPorts);
  await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
  const claim = await saver.claim({ runId: spec.runId, threadId: "t", attempt: 1, owner: "w", nonce: "n".repeat(22) });
  const hooks = { wants: () => false, emit: () => {}, cancellation: scope, draining: () => false };
  return executeRun({ plan, saver, documents: saver, claim, lease, ports: systemPorts, ...hooks });
}

test("P5: starts no more tasks if the lease is lost in the middle of a superstep", async () => {
  let checks = 0;
  const check = () => {
    if (++checks === 1) return undefined;
    return Promise.reject(new AgentmaticError("FencedOut", "another owner"));
  };
  const end = await execute({ check, lost: undefined, release: () => {} });
  expect(started).toEqual(["a"]);
  expect(end).toMatchObject({ status: "queued", error: { code: "FencedOut" } });
});

test("P5: starts no task once the lease is known to be lost", async () => {
  const scope = new CancellationScope();
  const lost = new AgentmaticError("FencedOut", "another owner");
  const end = await execute({ check: async () => scope.stop(lost), lost, release: () => {} }, scope);
  expect(started).toEqual([]);
  expect(end).toMatchObject({ status: "queued", error: { code: "FencedOut" } });
});

test("P5: checks the lease before every task", async () => {
  let checks = 0;
  const check = () => void checks++ as undefined;
  const end = await execute({ check, lost: undefined, release: () => {} });
  expect([started, checks, end.status]).toEqual([["a", "b", "c"], 3, "succeeded"]);
});
