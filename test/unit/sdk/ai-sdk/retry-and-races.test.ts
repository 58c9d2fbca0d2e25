/** Requests that repeat or race with others must not repeat work, or look like failures. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { removeMessage } from "../../../../src/engine/graph/state/messages-channel.ts";
import { MemorySaver, type Saver, tool } from "../../../../src/mod.ts";
import { liveRuns } from "../../../../src/run/store/run-store-interface.ts";
import { type ChatHandlerOptions, chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { RunExpiry } from "../../../../src/storage/retention/expiry/run-expiry.ts";
import { type Script, scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { type AgentKind, agentKinds, createAgentGraph } from "../../../support/agents/agent-kinds.ts";
import { portsAt } from "../../../support/data-api.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { api, TestChat } from "./test-chat.ts";

async function setUpKind(
  kind: AgentKind,
  script: Script,
  options: Partial<ChatHandlerOptions> = {},
  saver: Saver = new MemorySaver(),
) {
  const gate = Promise.withResolvers<string>();
  const [pay, look] = [vi.fn(() => "paid"), vi.fn(() => gate.promise)];
  const common = { description: "A tool.", input: z.object({}) };
  const tools = [
    tool({ ...common, name: "pay", execute: pay }),
    tool({ ...common, name: "look", execute: look }),
    tool({ ...common, name: "order", approval: true, execute: pay }),
    tool({ ...common, name: "nap", execute: (_input, context) => context.sleep(3_600_000) }),
  ];
  const llm = scriptedModel(script, { by: "call" });
  const agent = createAgentGraph(kind, { llm, tools });
  const cluster = await InProcessCluster.start([agent.plan], { workers: 1, worker: { slots: 1 }, saver: () => saver });
  const runs = new RunsService(cluster.coordinator);
  const release = () => gate.resolve("found");
  onTestFinished(async () => {
    release();
    runs.close();
    await cluster[Symbol.asyncDispose]();
  });
  const graph = cluster.bind(agent);
  const handler = chatHandler(graph, { authorize: () => true, maxWaitMs: 0, ...options });
  const post = (id: string, fields: object = {}) => {
    const body = { id: "c1", message: { id, role: "user", parts: [{ type: "text", text: id }] }, ...fields };
    return handler(new Request(api, { method: "POST", body: JSON.stringify(body) }));
  };
  return {
    ...{ graph, handler, llm, pay, post, release, runs, saver },
    stored: async () => (await TestChat.load(handler)).transcript,
    looking: () => until(() => look.mock.calls.length > 0, { what: "the tool" }),
    settle: () => until(async () => (await liveRuns(saver, "c1").next()).done, { what: "the runs" }),
  };
}

function createSqliteSaver(): Saver {
  const folder = createDataDirectory("sqlite");
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return new SqliteSaver({ path: join(folder, "chat.db") });
}

const regenerate = { trigger: "regenerate-message" };

describe.each(agentKinds)("a chat with a %s agent", (kind) => {
  const setUp = setUpKind.bind(undefined, kind);

  it("continues a failed answer on retry, and starts a finished one again", async () => {
    const t = await setUp([toolCall("pay"), new Error("no credit"), "Paid.", toolCall("pay"), "Paid again."]);
    const chat = await TestChat.load(t.handler);
    await chat.sendMessage({ text: "Pay" });
    expect(chat.status).toBe("error");
    await chat.regenerate();
    expect([chat.transcript, t.pay.mock.calls.length]).toEqual([["Pay", "tool-pay: paid | Paid."], 1]);
    await chat.regenerate();
    expect([await t.stored(), t.pay.mock.calls.length]).toEqual([["Pay", "tool-pay: paid | Paid again."], 2]);
  });

  it("follows a retry that is already running", async () => {
    const t = await setUp([toolCall("pay"), new Error("no credit"), toolCall("look"), "Paid."]);
    await (await t.post("m1")).text();
    const responses = await Promise.all([t.post("m1", regenerate), t.post("m1", regenerate)]);
    await t.looking();
    responses.push(await t.post("m1", regenerate));
    t.release();
    for (const response of responses) expect(await response.text()).toContain("Paid.");
    expect(t.pay).toHaveBeenCalledOnce();
  });

  it("answers a message once if it is posted twice at the same time", async () => {
    const t = await setUp(["Hello."]);
    for (const response of await Promise.all([t.post("m1"), t.post("m1")]))
      expect(await response.text()).toContain("Hello.");
    expect([await t.stored(), t.llm.calls.length]).toEqual([["m1", "Hello."], 1]);
  });

  it("holds a message that races with a turn that goes to sleep", async () => {
    const t = await setUp([toolCall("nap"), "Hello."]);
    for (const response of await Promise.all([t.post("m1"), t.post("m2")]))
      expect(await response.text()).not.toContain("ThreadBusy");
    await (await t.post("m3")).text();
    expect((await t.stored()).join()).toMatch(
      /^(m1,tool-nap: output-error,m2|m2,tool-nap: output-error,m1),m3,Hello\.$/,
    );
  });

  it("keeps a message whose run times out before it gets a worker", async () => {
    let timeout: number | undefined;
    const t = await setUp([toolCall("look"), "Found.", "Hello."], { authorize: () => (timeout ? { timeout } : true) });
    const other = await t.post("m0", { id: "other" });
    await t.looking();
    timeout = 1;
    expect(await (await t.post("m1")).text()).toContain("DeadlineExceeded");
    timeout = undefined;
    t.release();
    await other.text();
    await (await t.post("m2")).text();
    expect(await t.stored()).toEqual(["m1", "m2", "Hello."]);
  });

  describe("a message that is stopped before it gets a worker", () => {
    const thread = { threadId: "c1" };
    const note = (id: string) => ({ messages: [{ id, role: "user" as const, content: id }] });

    async function stopMessages(...ids: string[]) {
      const t = await setUp(["Hi.", toolCall("look"), "Found.", "Second.", "Third.", "Fourth."]);
      await (await t.post("m0")).text();
      const responses = [await t.post("x", { id: "other" })];
      await t.looking();
      for (const id of ids) responses.push(await t.post(id));
      await t.handler(new Request(`${api}/c1/stop`, { method: "POST" }));
      t.release();
      await Promise.all(responses.map((response) => response.text()));
      return t;
    }

    it.each([
      ["invoke", ["note", "Second."], "Third."],
      ["updateState", ["note"], "Second."],
    ] as const)("survives %s, and is added only once", async (method, written, answer) => {
      const t = await stopMessages("m1");
      await (method === "invoke" ? t.graph.invoke(note("note"), thread) : t.graph.updateState(thread, note("note")));
      expect(await t.stored()).toEqual(["m0", "Hi.", ...written, "m1"]);
      await (await t.post("m2")).text();
      expect(await t.stored()).toEqual(["m0", "Hi.", ...written, "m1", "m2", answer]);
      await t.graph.updateState(thread, { messages: [removeMessage("m1")] });
      await (await t.post("m3")).text();
      expect(await t.stored()).toEqual(["m0", "Hi.", ...written, "m2", answer, "m3", expect.any(String)]);
    });

    it("survives retention until a turn has taken it", async () => {
      const t = await stopMessages("m1", "m2");
      const expiry = new RunExpiry(t.saver, { ttlMs: 1, ports: portsAt(() => Date.now() + 60_000) });
      await expiry.sweep();
      await (await t.post("m3")).text();
      await t.settle();
      await expiry.sweep();
      expect(await t.stored()).toEqual(["m0", "Hi.", "m1", "m2", "m3", "Second."]);
      expect(await t.saver.listRuns({ ...thread, limit: 9 })).toHaveLength(1);
    });
  });

  describe.each([
    ["memory", () => new MemorySaver()],
    ["SQLite", createSqliteSaver],
  ])("the run of a steering message on %s", (_name, createSaver) => {
    it("succeeds, and leaves the answer's approval request in the Inbox", async () => {
      const saver: Saver = createSaver();
      onTestFinished(() => saver.close?.());
      const t = await setUp([toolCall("look"), toolCall("order"), "Done."], { whenBusy: "steer" }, saver);
      const first = await t.post("m1");
      await t.looking();
      const second = await t.post("m2");
      t.release();
      await Promise.all([first.text(), second.text()]);
      await t.settle();
      const steered = (await saver.listRuns({ threadId: "c1", limit: 9 })).find(({ ticket }) => ticket === 2)!;
      expect(steered.state.status).toBe("succeeded");
      await expect(t.runs.retry(steered.spec.runId)).rejects.toEqual(errorWith("FailedPrecondition"));
      expect((await t.runs.data(undefined).searchThreads({ inbox: true })).threads).toMatchObject([
        { status: "interrupted" },
      ]);
      const { runId } = await t.runs.resume({ threadId: "c1", answer: true });
      expect((await t.runs.wait(runId)).run).toMatchObject({ status: "succeeded", answer: expect.anything() });
      expect(await t.stored()).toEqual(["m1", "tool-look: found", "m2", "tool-order: paid | Done."]);
    });
  });
});
