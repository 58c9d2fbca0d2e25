/** `whenBusy: "steer"` outside a chat. `stop-and-steer.test.ts` has the chat's. */
import { tool as sdkTool, ToolLoopAgent } from "ai";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import {
  Agent,
  AgentmaticError,
  Command,
  CompiledGraph,
  createReactAgent,
  createSupervisor,
  MemorySaver,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { chatHandler, durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { type Script, scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { type AgentKind, agentKinds, createAgentGraph } from "../../../support/agents/agent-kinds.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const thread = { threadId: "t" };
const steer = { ...thread, whenBusy: "steer" } as const;

/** `wait` blocks until `release` is called. */
function createGate() {
  const [opened, reached] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const wait = vi.fn(async () => {
    reached.resolve();
    await opened.promise;
    return "found";
  });
  return { wait, reached: reached.promise, release: opened.resolve };
}

/** Each prompt as the texts of its user messages, with a dot for every other message. */
function promptsOf({ calls }: ReturnType<typeof scriptedModel>): string[] {
  const textOf = (content: unknown) => (content as { text: string }[])[0]!.text;
  return calls.map(({ prompt }) =>
    prompt.map(({ role, content }) => (role === "user" ? textOf(content) : ".")).join(""),
  );
}

async function untilStored(saver: Pick<MemorySaver, "listRuns">, count: number): Promise<void> {
  await until(async () => (await saver.listRuns({ ...thread, limit: 9 })).length >= count, { what: `${count} runs` });
}

/** Makes the attempt lose its claim after the first commit that matches, as if its process had been killed. */
function crashAfter(matches: (checkpointId: string) => boolean): void {
  const { commit } = MemorySaver.prototype;
  const spy = vi.spyOn(MemorySaver.prototype, "commit").mockImplementation(async function (this: MemorySaver, commits) {
    const result = await commit.call(this, commits);
    if (!commits.some(({ checkpoint }) => checkpoint && matches(checkpoint.checkpointId))) return result;
    spy.mockRestore();
    throw new AgentmaticError("FencedOut", "The worker lost its claim.");
  });
  onTestFinished(() => {
    const hasCrashed = !vi.isMockFunction(MemorySaver.prototype.commit);
    spy.mockRestore();
    expect(hasCrashed).toBe(true);
  });
}

async function setUp(kind: AgentKind, where: string, script: Script) {
  const gate = createGate();
  const llm = scriptedModel(script, { by: "call" });
  const common = { description: "A tool.", input: z.object({}) };
  const tools = [
    tool({ ...common, name: "look", execute: gate.wait }),
    tool({ ...common, name: "pay", approval: true, execute: () => "paid" }),
    tool({ ...common, name: "wait", execute: (_input, context) => context.waitForSignal("go") }),
  ];
  const definition = createAgentGraph(kind, { llm, tools, maxRetries: 0 });
  const cluster = where === "in process" ? undefined : await InProcessCluster.start([definition.plan]);
  const client = cluster?.asClient(definition);
  const remote = where === "on peers" ? client : cluster?.bind(definition);
  const graph =
    remote ?? (new CompiledGraph(definition.plan, { checkpointer: new MemorySaver() }) as typeof definition);
  onTestFinished(async () => {
    gate.release();
    await cluster?.[Symbol.asyncDispose]();
  });
  const agent = new Agent(graph);
  const { saver } = await graph.openThread("t");
  let count = 0;
  /** Resolves once the message is stored, with its call's outcome. */
  const send = async (text: string, config: object = steer) => {
    const outcome = agent.invoke(text, config);
    outcome.catch(() => undefined);
    await untilStored(saver, ++count);
    return { outcome };
  };
  const begin = async () => {
    const first = await send("A", { ...thread, runId: "first" });
    await gate.reached;
    return first;
  };
  return { ...gate, agent, begin, cluster, llm, saver, send, prompts: () => promptsOf(llm) };
}

describe.each(
  agentKinds.flatMap((kind) => ["in process", "on workers", "on peers"].map((where) => [kind, where] as const)),
)("a %s agent %s", (kind, where) => {
  it("gets the messages in order before its next model call, and every caller gets the answer", async () => {
    const t = await setUp(kind, where, [toolCall("look"), toolCall("look"), "Done."]);
    const calls = [await t.begin(), await t.send("B"), await t.send("C")];
    t.release();
    for (const { outcome } of calls) expect((await outcome).text).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..BC", "A..BC.."]);
  });

  it("shares a pause with the sender, and leaves the approval open", async () => {
    const t = await setUp(kind, where, [toolCall("look"), toolCall("pay"), "Paid."]);
    const calls = [await t.begin(), await t.send("B")];
    t.release();
    for (const { outcome } of calls) expect((await outcome).approvals).toMatchObject([{ tool: "pay" }]);
    expect((await t.agent.invoke(new Command({ resume: true }), thread)).text).toBe("Paid.");
    expect(t.prompts()).toEqual(["A", "A..B", "A..B.."]);
  });

  it("streams the answer to a message that another run has taken", async () => {
    const t = await setUp(kind, where, [toolCall("look"), "Done."]);
    await t.begin();
    const updates = collect(t.agent.streamText("B", steer));
    await untilStored(t.saver, 2);
    t.release();
    expect(await updates).toEqual([{ text: "Done.", committed: "Done." }]);
  });
});

describe.each(agentKinds)("a %s agent", (kind) => {
  it("starts a run if it is idle, or if its last model call has begun", async () => {
    const gate = createGate();
    const t = await setUp(kind, "on workers", async ({ prompt }) =>
      prompt.length === 1 ? await gate.wait() : "Next.",
    );
    const first = await t.send("A");
    await gate.reached;
    const later = [await t.send("B"), await t.send("C")];
    gate.release();
    expect((await first.outcome).text).toBe("found");
    for (const { outcome } of later) expect((await outcome).text).toBe("Next.");
    expect(t.prompts()).toEqual(["A", "A.BC"]);
  });

  it.each(["before", "after"])("gets a message once if its worker dies just %s the delivery", async (when) => {
    const t = await setUp(kind, "on workers", [toolCall("look"), "Done."]);
    await t.begin();
    const { outcome } = await t.send("B");
    crashAfter((id) => when === "before" || id.includes("~steering"));
    t.release();
    expect((await outcome).text).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..B"]);
    expect(t.wait).toHaveBeenCalledOnce();
  });

  it("gets a message that is sent during a durable wait", async () => {
    const t = await setUp(kind, "on workers", [toolCall("wait"), "Done."]);
    await t.agent.invoke("A", { ...thread, onWait: "return" });
    const sending = t.agent.invoke("B", steer);
    await untilStored(t.saver, 2);
    await t.agent.signal("t", "go", "ok");
    expect((await sending).text).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..B"]);
  });

  it("answers a message in the next run if the one that took it fails first", async () => {
    const t = await setUp(kind, "on workers", [toolCall("look"), new Error("down"), "Done."]);
    const [first, second] = [await t.begin(), await t.send("B")];
    t.release();
    await expect(first.outcome).rejects.toThrow();
    expect((await second.outcome).text).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..B", "A..B"]);
  });

  it("gives the sender the error of a run that fails after answering it", async () => {
    const t = await setUp(kind, "on workers", [toolCall("look"), toolCall("look"), new Error("down")]);
    const calls = [await t.begin(), await t.send("B")];
    t.release();
    for (const { outcome } of calls) await expect(outcome).rejects.toEqual(errorWith("NodeFailed"));
    expect(t.llm.calls).toHaveLength(3);
  });

  it("keeps both the task and the message once the provider finds the prompt too long", async () => {
    let answered = 0;
    const t = await setUp(kind, "in process", ({ prompt }) => {
      if (prompt.length > 8) throw Object.assign(new Error("prompt is too long"), { statusCode: 400 });
      return ++answered < 8 ? toolCall("look") : "Done.";
    });
    const [, second] = [await t.begin(), await t.send("B")];
    t.release();
    expect((await second.outcome).text).toBe("Done.");
    for (const prompt of t.prompts().slice(1)) expect(prompt).toMatch(/^A\.*B\.*$/);
  });

  it("answers a message in the next run after a cancellation", async () => {
    const t = await setUp(kind, "on workers", [toolCall("look"), "Done."]);
    const [, second] = [await t.begin(), await t.send("B")];
    await t.cluster!.coordinator.cancel("first");
    expect((await second.outcome).text).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..B"]);
  });

  it("takes neither another user's message, nor one that waits behind it", async () => {
    const t = await setUp(kind, "on workers", [toolCall("look"), "One.", "Two.", "Three."]);
    const calls = [await t.begin(), await t.send("B", { ...steer, user: "bob" }), await t.send("C")];
    t.release();
    await Promise.all(calls.map(({ outcome }) => outcome));
    expect(t.prompts()).toEqual(["A", "A..", "A...B", "A...B.C"]);
  });

  const inputs = [{ messages: [{ role: "user", content: "B" }] }, "B"];
  it.each(inputs)("takes the message %j from the runs API, once for each run ID", async (input) => {
    const t = await setUp(kind, "on workers", [toolCall("look"), "Done."]);
    const runs = new RunsService(t.cluster!.coordinator);
    onTestFinished(() => runs.close());
    const { outcome } = await t.begin();
    const request = { ...steer, graph: "chat", runId: "second", input };
    for (const _repetition of [1, 2]) await runs.submit(request);
    await expect(runs.submit({ ...request, runId: "third", input: {} })).rejects.toEqual(invalidField("whenBusy"));
    t.release();
    await outcome;
    expect(await t.agent.run("second").result()).toMatchObject({ text: "Done." });
    expect(t.prompts()).toEqual(["A", "A..B"]);
  });
});

describe.each(["a checkpointer", "an app"])("a durable agent's own methods with %s", (where) => {
  async function setUpDurable(script: Script) {
    const gate = createGate();
    const model = scriptedModel(script, { by: "call" });
    const seen: number[] = [];
    const source = new ToolLoopAgent({
      model,
      tools: { look: sdkTool({ inputSchema: z.object({}), execute: gate.wait }) },
      prepareStep: ({ messages }) => void seen.push(messages.length),
    });
    const store = new MemorySaver();
    const app = where === "an app" && createApp({ graphs: { a: durable(source, { name: "a" }) }, store });
    if (app) await app.start();
    onTestFinished(async () => {
      gate.release();
      if (app) await app.close();
    });
    const agent = app ? app.graphs.a : durable(source, { name: "a", checkpointer: store });
    return { ...gate, agent, seen, store, prompts: () => promptsOf(model) };
  }
  const script = [toolCall("look"), toolCall("look"), "Done."];

  it("continue the first call, with all its steps and callbacks", async () => {
    const t = await setUpDurable(script);
    const onStepEnd = vi.fn();
    const first = t.agent.generate({ ...thread, prompt: "A", onStepEnd });
    await t.reached;
    const second = t.agent.stream({ ...steer, prompt: "B" });
    await untilStored(t.store, 2);
    t.release();
    expect((await first).steps).toHaveLength(3);
    expect((await collect((await second).textStream)).join("")).toBe("Done.");
    expect(t.prompts()).toEqual(["A", "A..B", "A..B.."]);
    expect([t.seen, onStepEnd.mock.calls.length]).toEqual([[1, 4, 6], 3]);
  });

  it("keep the first call's stream going", async () => {
    const t = await setUpDurable(script);
    const first = await t.agent.stream({ ...steer, prompt: "A" });
    await t.reached;
    const second = t.agent.generate({ ...steer, messages: [{ role: "user", content: "B" }] });
    await untilStored(t.store, 2);
    t.release();
    const types = (await collect(first.stream)).map(({ type }) => type);
    expect(types.filter((type) => type.startsWith("finish"))).toEqual([...Array(3).fill("finish-step"), "finish"]);
    expect([await first.text, (await second).text]).toEqual(["Done.", "Done."]);
    expect(t.prompts()).toEqual(["A", "A..B", "A..B.."]);
  });

  it.runIf(where === "an app")("put the message in the same place when another worker replays the call", async () => {
    const t = await setUpDurable(script);
    const first = t.agent.generate({ ...thread, prompt: "A" });
    await t.reached;
    const second = t.agent.generate({ ...steer, prompt: "B" });
    await untilStored(t.store, 2);
    crashAfter(() => t.prompts().length === 2);
    t.release();
    expect([(await first).steps.length, (await second).text]).toEqual([3, "Done."]);
    expect(t.prompts()).toEqual(["A", "A..B", "A..B.."]);
    expect(t.wait).toHaveBeenCalledTimes(2);
  });

  it("refuse what could not reach another call", async () => {
    const { agent } = await setUpDurable(script);
    await expect(agent.generate({ prompt: "B", whenBusy: "steer" })).rejects.toEqual(invalidField("threadId"));
    await expect(agent.generate({ ...steer, prompt: "B", onEnd() {} })).rejects.toEqual(errorWith("Unsupported"));
    const messages = [{ role: "system", content: "S" } as const, { role: "user", content: "B" } as const];
    await expect(agent.generate({ ...steer, messages })).rejects.toEqual(invalidField("whenBusy"));
  });
});

describe("a steering message continues its turn", () => {
  /** Sends "B" during the first call of the tool `look`, and returns the result for "A". */
  async function steerOnce(create: (options: Wire) => Wire, script: Script, output = "found") {
    const gate = createGate();
    const [llm, checkpointer] = [scriptedModel(script, { by: "call" }), new MemorySaver()];
    const execute = () => gate.wait().then(() => output);
    const tools = [tool({ name: "look", description: "A tool.", input: z.object({}), execute })];
    const agent = new Agent(create({ name: "chat", llm, tools, checkpointer }));
    const first = agent.invoke("A", thread);
    await gate.reached;
    const second = agent.invoke("B", steer);
    await untilStored(checkpointer, 2);
    gate.release();
    const [result] = await Promise.all([first, second]);
    return { agent, llm, result };
  }
  const withWindow = (options: Wire) => createReactAgent({ ...options, contextWindow: { maxTokens: 1_000 } });

  it("so a full context window keeps both the task and the message, until the next turn", async () => {
    const script = [...Array(8).fill(toolCall("look")), "Done.", "Next."];
    const { agent, llm } = await steerOnce(withWindow, script, "word ".repeat(200));
    const prompts = promptsOf(llm).slice(1);
    expect(prompts.at(-1)).toMatch(/^AB\.{2,6}$/);
    for (const prompt of prompts) expect(prompt).toMatch(/^A\.*B\.*$/);
    await agent.invoke("C ".repeat(1_800), thread);
    expect(promptsOf(llm).at(-1)).toMatch(/^C [C ]+$/);
  });

  it("so the window shortens a large result just before it, instead of dropping that", async () => {
    const { llm } = await steerOnce(withWindow, [toolCall("look"), "Done."], "word ".repeat(5_000));
    expect(promptsOf(llm)).toEqual(["A", "A..B"]);
    expect(JSON.stringify(llm.calls[1]!.prompt).length).toBeLessThan(4_000);
  });

  it("so the result has the sources from before it", async () => {
    const source = { type: "source", sourceType: "url", id: "s", url: "https://example.test/" } as const;
    const { result } = await steerOnce(createReactAgent, [[source, toolCall("look")] as Wire, "Done."]);
    expect(result.sources).toEqual([source]);
  });

  it("so a supervisor is told to answer before its run reaches the step limit", async () => {
    const agents = [createReactAgent({ name: "helper", llm: scriptedModel([]) })];
    const script: Script = ({ prompt }) => (JSON.stringify(prompt).includes("maxRounds") ? "Done." : toolCall("look"));
    const { llm } = await steerOnce((options) => createSupervisor({ ...options, agents, maxRounds: 2 }), script);
    expect(llm.calls).toHaveLength(4);
  });
});

it("refuses input that no run could take", async () => {
  const { agent } = await setUp("builder", "on workers", []);
  const message = { role: "user", content: "B" } as const;
  const job = workflow({ name: "job", checkpointer: new MemorySaver() }, async (_input: unknown) => 1);
  for (const call of [
    () => agent.invoke({ messages: [message, message] }, steer),
    () => agent.invoke(new Command({ resume: true }), steer),
    () => agent.invoke(null, steer),
    () => agent.submit("B", { ...steer, delayMs: 1_000 }),
    () => job.invoke({ messages: [message] }, steer),
  ])
    await expect(call()).rejects.toEqual(invalidField("whenBusy"));
  expect(() => chatHandler(agent, { authorize: () => true, whenBusy: "hold" as never })).toThrow(
    invalidField("whenBusy"),
  );
});
