import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Command } from "../../../../src/mod.ts";
import { buildAgent } from "../../../fixtures/durable-agent/agent.ts";
import { buildLongAgent, longCall, page } from "../../../fixtures/durable-agent/long-agent.ts";
import { buildWaitingAgent, waitingCall } from "../../../fixtures/durable-agent/waiting-agent.ts";
import { errorWith } from "../../../support/error-matchers.ts";

async function openFixture(name: string): Promise<SqliteSaver> {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-durable-"));
  const path = join(folder, "store.db");
  const fixture = join(import.meta.dirname, `../../../fixtures/durable-agent/${name}.db.gz`);
  await writeFile(path, gunzipSync(await readFile(fixture)));
  const saver = new SqliteSaver({ path });
  onTestFinished(async () => {
    await saver.close();
    await rm(folder, { recursive: true });
  });
  await saver.setup();
  return saver;
}

test("a stored AI SDK agent continues after its approval, and repeats no tool", async () => {
  const run = vi.fn((name: string) => name);
  const { graph } = buildAgent(await openFixture("store"), run);
  const { messages } = await graph.invoke(new Command({ resume: true }), { threadId: "t" });
  expect(JSON.stringify(messages.at(-1))).toContain("It is done.");
  expect(run.mock.calls).toEqual([["refund"]]);
});

test("a call that release 0.4 left waiting continues on its thread, though it cannot be repeated", async () => {
  const [saver, onRead] = [await openFixture("waiting-0.4"), vi.fn()];
  const { agent, model } = buildWaitingAgent(saver, onRead);
  expect((await saver.getRun("r"))!.spec.graph.version).toContain(agent.graph.plan.version);
  await expect(agent.generate(waitingCall)).rejects.toEqual(errorWith("AlreadyExists"));
  await agent.graph.signal("r", "packed", "yes");
  const { messages } = await agent.graph.invoke(null, { threadId: "r", user: waitingCall.user });
  expect(JSON.stringify(messages.at(-1))).toContain("It has shipped.");
  expect([model.requests.length, onRead.mock.calls.length]).toEqual([1, 0]);
});

test("a call that release 0.5 left waiting continues for its own user", async () => {
  const [saver, onRead] = [await openFixture("waiting-0.5"), vi.fn()];
  const { agent, model } = buildWaitingAgent(saver, onRead);
  expect((await saver.getRun("r"))!.spec.graph.version).toContain(agent.graph.plan.version);
  await expect(agent.generate({ ...waitingCall, user: "bob" })).rejects.toEqual(errorWith("AlreadyExists"));
  await agent.graph.signal("r", "packed", "yes");
  const { text, steps } = await agent.generate(waitingCall);
  expect([text, steps[0]!.toolResults[1]!.output]).toEqual(["It has shipped.", "page ".repeat(1_000)]);
  expect([model.requests.length, onRead.mock.calls.length]).toEqual([1, 0]);
});

test("a long call continues with the stored parts of its result, and repeats no work of prepareStep", async () => {
  const onWork = vi.fn();
  const { agent, model } = buildLongAgent(await openFixture("long-0.9"), onWork);
  await agent.graph.signal("r", "read", "yes");
  await agent.graph.invoke(null, { threadId: "r" });
  const { steps } = await agent.generate(longCall);
  expect(steps.map((step) => step.model.modelId)).toEqual(["mock", "cheap", "cheap", "cheap"]);
  expect(steps.map((step) => step.toolResults[0]?.output === page)).toEqual([true, true, false, false]);
  expect([model.requests.length, onWork.mock.calls]).toEqual([1, [["step 3"]]]);
});
