/** What the cluster does for a chat whose backend or coordinator has died. */
import { ToolLoopAgent } from "ai";
import { expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { saveStoppedText } from "../../../../src/cluster/coordinator/dispatch/save-stopped-text.ts";
import { Command, createReactAgent, MemorySaver, tool } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { isAnswerInterrupted } from "../../../../src/sdk/ai-sdk/is-answer-interrupted.ts";
import { chatHandler, durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { type Script, scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { call, mockModel, say } from "../../../integration/ai-sdk/durable/mock-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { TestChat } from "./test-chat.ts";

const threadId = "c1";
const region = "eu-west-1";
const access = { user: "ann", tenant: "shop", residency: "eu", context: { order: 8 } };
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 10_000, interval: 10 });

async function setUp(script: Script) {
  const common = { description: "A tool.", input: z.object({}) };
  const refund = vi.fn((_input: unknown, { context }: { context: unknown }) => context);
  const tools = [
    tool({ ...common, name: "refund", approver: "staff", execute: refund }),
    tool({ ...common, name: "wait", execute: (_input, context) => context.interrupt("Continue?") }),
  ];
  const llm = scriptedModel(script, { by: "call" });
  const agent = createReactAgent({ name: "desk", llm, llmRegion: region, tools });
  vi.stubEnv("AGENTMATIC_REGION", region);
  const store = new MemoryStore();
  const cluster = await InProcessCluster.start([agent.plan], {
    worker: { region },
    saver: () => new MemorySaver({ store, region }),
  });
  const { saver, coordinator } = cluster;
  const graph = cluster.bind(agent);
  const { clock } = coordinator.ports;
  const wallMs = clock.wallMs.bind(clock);
  const now = vi.spyOn(clock, "wallMs");
  onTestFinished(async () => {
    now.mockRestore();
    vi.unstubAllEnvs();
    await cluster[Symbol.asyncDispose]();
  });
  const handler = chatHandler(graph, { authorize: () => access, maxWaitMs: 0 });
  const listTimers = async () => (await saver.listDocuments({ prefix: "timer/", limit: 9 })).map(({ key }) => key);
  return {
    ...{ cluster, graph, handler, llm, refund, saver, listTimers },
    /** Submits a turn as a chat handler does, with nobody left to see it end. */
    start: (content: string) =>
      graph.start({ messages: [{ role: "user", content }] }, { ...access, threadId }, [], undefined, {
        chat: true,
        keepStoppedText: "root",
      }),
    async fireTimers(afterMs: number) {
      const due = await listTimers();
      now.mockImplementation(() => wallMs() + afterMs);
      const service = new RunsService(coordinator);
      service.startTimers();
      await eventually(async () => (await listTimers()).filter((key) => due.includes(key))).toEqual([]);
      await service.close();
    },
  };
}

it.each([false, true])(
  "returns a staff request to the Inbox if a later turn fails (after a pause: %s)",
  async (waits) => {
    const t = await setUp([toolCall("refund"), ...(waits ? [toolCall("wait")] : []), new Error("no credit"), "Done."]);
    await (await t.start("Refund")).end;
    const { interrupts } = (await t.graph.getState({ threadId }))!;
    await (await t.start("News?")).end;
    if (waits) {
      await t.fireTimers(60_000);
      await expect(t.graph.invoke(new Command({ resume: "go" }), { threadId })).rejects.toThrow("no credit");
    }
    const readStatus = async () => (await t.saver.getRun((await t.saver.head(threadId))!.runId!))!.state.status;
    expect(await readStatus()).toBe("failed");
    await t.fireTimers(180_000);
    await eventually(readStatus).toBe("interrupted");
    await t.graph.invoke(new Command({ resume: { [interrupts[0]!.id]: true } }), { threadId });
    expect(t.refund.mock.results).toMatchObject([{ value: { order: 8 } }]);
    expect(await t.listTimers()).toEqual([]);
  },
);

it("starts no reminder after a turn that has asked staff again", async () => {
  const t = await setUp([toolCall("refund"), "Not yet."]);
  for (const text of ["Refund", "News?"]) await (await t.start(text)).end;
  await t.fireTimers(60_000);
  expect(await t.listTimers()).toEqual([]);
  expect(await t.saver.listRuns({ threadId, limit: 9 })).toHaveLength(2);
});

it("marks an answer as stopped if its text was lost with the worker and the coordinator", async () => {
  const t = await setUp(["Fine."]);
  const requested = Promise.withResolvers<void>();
  const { doGenerate, doStream } = t.llm;
  const hang = () => new Promise<never>(() => requested.resolve());
  Object.assign(t.llm, { doGenerate: hang, doStream: hang });
  const { runId, end } = await t.start("Go");
  await requested.promise;
  Object.assign(t.llm, { doGenerate, doStream });
  // A coordinator that adopts the run has none of its events. Its claim fences out the worker.
  const adopted = { events: {}, settings: { keepStoppedText: "root" } };
  await saveStoppedText(t.saver, systemPorts.ids, adopted as never, (await t.saver.getRun(runId))!);
  await t.cluster.coordinator.cancel(runId);
  await end;
  const page = await TestChat.load(t.handler);
  expect(page.lastMessage).toMatchObject({ role: "assistant", metadata: { stopped: true } });
  await page.sendMessage({ text: "Again" });
  expect((await TestChat.load(t.handler)).transcript).toEqual(["Go", "", "Again", "Fine."]);
  expect(JSON.stringify(t.llm.calls.at(-1)!.prompt)).toMatch(/Go.*was stopped.*Again/);
});

it("marks a later step of a durable agent as stopped, and again after the answer was continued", async () => {
  const hang = () => new Promise<never>(() => undefined);
  const model = mockModel([[say("One moment."), call("a", "look")], [hang], [say("Fine.")]]);
  const tools = { look: { inputSchema: z.object({}), execute: () => "found" } };
  // The callback leaves a finished durable call among the step's writes.
  const agent = durable(new ToolLoopAgent({ model, tools, onStepStart: () => undefined }), { name: "desk" });
  await using cluster = await InProcessCluster.start([agent.graph.plan]);
  const { saver, coordinator } = cluster;
  const graph = cluster.bind(agent.graph);
  const handler = chatHandler(graph, { authorize: () => true });
  const settings = { chat: true, keepStoppedText: "root" } as const;
  for (const [index, input] of [{ messages: [{ role: "user" as const, content: "Go" }] }, null].entries()) {
    const { runId, end } = await graph.start(input, { threadId }, [], undefined, settings);
    await eventually(() => model.requests.length).toBe(index + 2);
    await saveStoppedText(saver, systemPorts.ids, { events: {}, settings } as never, (await saver.getRun(runId))!);
    await coordinator.cancel(runId);
    await end;
    expect.soft((await TestChat.load(handler)).lastMessage).toMatchObject({ metadata: { stopped: true } });
  }
  await graph.invoke({ messages: [{ role: "user", content: "Again" }] }, { threadId, timeout: 10_000 });
  expect(JSON.stringify(model.requests.at(-1).prompt)).toMatch(/found.*was stopped.*Again/);
});

it.each(["has died", "has been replaced", "is alive"])(
  "a new message stops an answer only if that keeps its text: its process %s",
  async (fate) => {
    const [requested, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const llm = scriptedModel(async ({ prompt }) => {
      if (JSON.stringify(prompt).includes("Next")) return "Two";
      requested.resolve();
      await released.promise;
      return "One";
    });
    const store = new MemoryStore();
    const [saver, otherSaver] = [new MemorySaver({ store }), new MemorySaver({ store })];
    const replica = (checkpointer: MemorySaver) =>
      chatHandler(createReactAgent({ name: "desk", llm, checkpointer }), { authorize: () => true });
    const [first, second] = [replica(saver), replica(otherSaver)];
    const answering = (await TestChat.load(first)).sendMessage({ text: "Go" });
    await requested.promise;
    const getRun = otherSaver.getRun.bind(otherSaver);
    let { lease } = (await saver.listRuns({ threadId, limit: 1 }))[0]!.state;
    // The second replica sees a lease that stands still, an attempt that was handed off, or a renewal.
    vi.spyOn(otherSaver, "getRun").mockImplementation(async (runId, options) => {
      const run = await getRun(runId, options);
      if (run?.ticket !== 1 || run.state.status !== "running" || !options?.omitInput) return run;
      if (fate === "is alive") lease++;
      return { ...run, state: { ...run.state, lease, ...(fate === "has been replaced" && { attempt: 2 }) } };
    });
    const sending = (await TestChat.load(second)).sendMessage({ text: "Next" });
    await eventually(() => saver.listRuns({ threadId, limit: 9 })).toHaveLength(2);
    released.resolve();
    await Promise.all([answering, sending]);
    expect((await TestChat.load(second)).transcript).toEqual(["Go", fate === "is alive" ? "" : "One", "Next", "Two"]);
  },
);

it("needs no sign of life from a connected worker before a new message stops its answer", async () => {
  const requested = Promise.withResolvers<void>();
  const t = await setUp(() => new Promise<never>(() => requested.resolve()));
  await t.start("Go");
  await requested.promise;
  const thread = await t.graph.openThread(threadId);
  const getRun = vi.fn();
  const saver = { listRuns: t.saver.listRuns.bind(t.saver), getRun } as never;
  expect(await isAnswerInterrupted({ ...thread, saver }, threadId)).toBe(false);
  expect(getRun).not.toHaveBeenCalled();
});

it.each([
  { agoMs: 1_000, commits: 1, waits: true },
  { agoMs: 60_000, commits: 0, waits: true },
  { agoMs: 60_000, commits: 1, waits: false },
])("a message $agoMs ms and $commits commits after a hand-off waits: $waits", async ({ agoMs, commits, waits }) => {
  const requested = Promise.withResolvers<void>();
  const t = await setUp(() => new Promise<never>(() => requested.resolve()));
  await t.start("Go");
  await requested.promise;
  const [run] = await t.saver.listRuns({ threadId, limit: 1 });
  const history = [{ attempt: 1, worker: "lost", reason: "recovered", atMs: Date.now() - agoMs }];
  const recovered = { ...run, state: { ...run!.state, attempt: 2, claimSeq: run!.headSeq - commits, history } };
  const saver = { listRuns: async () => [recovered] } as never;
  expect(await isAnswerInterrupted({ ...(await t.graph.openThread(threadId)), saver }, threadId)).toBe(waits);
});
