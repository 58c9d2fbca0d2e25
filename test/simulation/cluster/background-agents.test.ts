/** The delivery of background results in virtual time: under crashes, beside unfinished turns, and after a stop. */

import { expect, test } from "vitest";
import { z } from "zod";
import {
  Agent,
  type AgentMessage,
  Command,
  createReactAgent,
  entrypoint,
  MemorySaver,
  tool,
} from "../../../src/mod.ts";
import { isFollowUpRun } from "../../../src/run/child-ids.ts";
import { textOf } from "../../../src/sdk/agent/messages.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../src/testing/mod.ts";
import { inApp } from "../../support/in-app.ts";
import { generator, pickSeeds } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";

const thread = { threadId: "chat" };
const input = z.object({});
const pay = tool({ name: "pay", description: "Pays.", input, approval: true, execute: () => "paid" });
const hang = tool({ name: "hang", description: "Hangs.", input, execute: () => new Promise(() => {}) });
const napMs = 600_000;

function createResearcher(ms: number) {
  const nap = tool({ name: "nap", description: "Sleeps.", input, execute: (_, ctx) => ctx.sleep(ms) });
  return Agent.builder("researcher")
    .llm(scriptedModel(({ turn }) => (turn === 0 ? toolCall("nap", {}) : "facts")))
    .tools([nap])
    .build();
}

/** The message "call A B" calls those tools, and "fail" fails once. */
function createLead(researcher: ReturnType<typeof createResearcher>) {
  let failures = 0;
  const llm = scriptedModel(({ prompt }) => {
    const [verb, ...names] = textOf(prompt.at(-1) as AgentMessage).split(" ");
    if (verb === "fail" && failures++ === 0) throw new Error("planned");
    if (verb === "call") return names.map((name) => toolCall(name, name === "researcher" ? { task: "tea" } : {}));
    return verb === "Background" ? "News." : "OK.";
  });
  const tools = [researcher.asTool({ runAs: "background" }), pay, hang];
  return createReactAgent({ name: "lead", llm, tools });
}

const say = (content: string) => ({ messages: [{ role: "user" as const, content }] });

async function setUp() {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const researcher = createResearcher(napMs);
  const { lead } = (await inApp({ lead: createLead(researcher), researcher }, saver, ports)).graphs;
  const invoke = (...[input, config]: Parameters<typeof lead.invoke>) =>
    ports.settle(lead.invoke(input, { ...thread, ...config }).catch((thrown: unknown) => thrown));
  const repliesAfter = async (delayMs: number) => {
    await ports.advance(delayMs);
    const { messages } = (await lead.getState(thread))!.values;
    return messages.flatMap((message) => (message.role === "assistant" && textOf(message)) || []).join(" ");
  };
  return { saver, ports, lead, invoke, repliesAfter };
}

const unfinishedTurns = [
  ["an approval request", "call pay", {}, new Command({ resume: true })],
  ["a breakpoint", "hello", { interruptBefore: "*" }, null],
  ["a failed turn", "fail", {}, null],
] as const;

test.each(unfinishedTurns)("a result waits behind %s", async (_name, text, config, resume) => {
  const { invoke, repliesAfter } = await setUp();
  await invoke(say("call researcher"));
  await invoke(say(text), config);
  expect(await repliesAfter(2 * napMs)).toBe("OK.");
  await invoke(resume);
  expect(await repliesAfter(2 * napMs)).toBe("OK. OK. News.");
});

test.each([
  ["a retry", null, "OK. OK. News."],
  ["the next message", say("hello"), "OK. News."],
])("a result never replaces a failed turn, and arrives with %s", async (_name, input, replies) => {
  const { invoke, repliesAfter } = await setUp();
  await invoke(say("call researcher"));
  await invoke(say("fail"));
  expect(await repliesAfter(29 * 3_600_000)).toBe("OK.");
  await invoke(input);
  expect(await repliesAfter(2 * napMs)).toBe(replies);
});

test("a follow-up with data waits a day for the retry of a failed run, and then runs once", async () => {
  const [checkpointer, ports] = [new MemorySaver(), virtualPorts()];
  const child = entrypoint("child", (_: unknown, ctx) => ctx.sleep(napMs));
  const inputs: string[] = [];
  const definition = entrypoint("parent", async (text: string, ctx) => {
    inputs.push(text);
    if (text === "start") await ctx.startChild(child, 0, { detached: true, followUp: "collect" });
    if (text === "fail") throw new Error("planned");
  });
  const { parent } = (await inApp({ parent: definition, child }, checkpointer, ports)).graphs;
  await ports.settle(parent.invoke("start", thread));
  await expect(ports.settle(parent.invoke("fail", thread))).rejects.toThrow("planned");
  // On a virtual clock, an app polls for timers only when it starts.
  const inputsAfter = async (hours: number) => {
    await ports.advance(hours * 3_600_000);
    await inApp({ parent: definition, child }, checkpointer, ports);
    await ports.advance(1_000);
    return inputs;
  };
  expect(await inputsAfter(23)).toEqual(["start", "fail"]);
  expect(await inputsAfter(6)).toEqual(["start", "fail", "collect"]);
  expect(await checkpointer.listRuns({ ...thread, statuses: ["failed"], limit: 9 })).toHaveLength(1);
});

test("a follow-up that another turn overtakes leaves that turn paused, and is repeated", async () => {
  const { saver, lead, invoke, repliesAfter } = await setUp();
  const admit = saver.admit.bind(saver);
  saver.admit = async (admission) => {
    if (isFollowUpRun(admission.spec.runId)) {
      saver.admit = admit;
      await lead.invoke(say("hello"), { ...thread, interruptBefore: ["background"] });
    }
    return await admit(admission);
  };
  await invoke(say("call researcher"));
  expect(await repliesAfter(2 * napMs)).toBe("OK.");
  await invoke(null);
  expect(await repliesAfter(2 * napMs)).toBe("OK. News.");
  const followUps = (await saver.listRuns({ ...thread, limit: 9 })).filter(({ spec }) => isFollowUpRun(spec.runId));
  expect(followUps.map(({ state }) => state.status).sort()).toEqual(["cancelled", "succeeded"]);
});

test("a stop before the tool's result is stored cancels the task, and continuing restarts it", async () => {
  const { saver, ports, invoke, repliesAfter } = await setUp();
  const stop = new AbortController();
  const put = saver.putDocument.bind(saver);
  saver.putDocument = async (write) => {
    await put(write);
    if (!new TextDecoder().decode(write.value).includes('"type":"start"')) return;
    stop.abort();
    await new Promise<void>((resolve) => ports.timers.after(2_000, resolve));
  };
  expect(await invoke(say("call researcher"), { signal: stop.signal })).toMatchObject({ code: "Cancelled" });
  expect(await repliesAfter(2 * napMs)).toBe("");
  expect(await saver.listRuns({ statuses: ["succeeded"], limit: 9 })).toEqual([]);
  await invoke(null);
  expect(await repliesAfter(2 * napMs)).toBe("OK. News.");
});

test("a stop after the tool's result is stored leaves the task running", async () => {
  const { ports, invoke, repliesAfter } = await setUp();
  const stop = new AbortController();
  ports.timers.after(1_000, () => stop.abort());
  await invoke(say("call researcher hang"), { signal: stop.signal });
  await invoke(say("hello"));
  expect(await repliesAfter(2 * napMs)).toBe("OK. News.");
});

const seeds = pickSeeds(4, 40);

test.each(seeds)("each result enters the conversation once, whatever crashes (seed %i)", async (seed) => {
  const sim = new Simulator(generator(seed));
  const researcher = createResearcher(10_000);
  const cluster = new ChaoticCluster(sim, { graphs: [createLead(researcher).plan, researcher.graph.plan], slots: 1 });
  const saver = cluster.world.open();
  const chaos = cluster.runChaos();
  cluster.checkAtRandomMoments(seed);
  let isQuiet = false;
  void (async () => {
    for (const [index, text] of ["call researcher researcher", "hello", "hello"].entries()) {
      const request = { ...thread, graph: "lead", runId: `turn-${index}`, input: say(text), maxAttempts: 100 };
      await cluster.call((api) => api.submit({ ...request, whenBusy: "enqueue" }));
      await sim.sleep(sim.between(0, 10_000));
    }
    await chaos;
    do await sim.sleep(10_000);
    while ((await saver.listDocuments({ prefix: "timer/", limit: 1 })).length > 0);
    isQuiet = true;
  })();
  await sim.run(() => isQuiet, 400_000);

  expect({ isQuiet, problems: sim.problems }).toEqual({ isQuiet: true, problems: [] });
  const { values } = threadState((await saver.get(thread.threadId, ""))!, false);
  const { messages } = values as unknown as { messages: AgentMessage[] };
  const started = messages.flatMap(({ backgroundTask }) => backgroundTask?.child.runId ?? []);
  const results = messages.flatMap(({ backgroundResult }) => backgroundResult ?? []);
  expect(results.map(({ status }) => status)).toEqual(["succeeded", "succeeded"]);
  expect(results.map(({ runId }) => runId).sort()).toEqual(started.sort());
  expect(messages.at(-1)?.role).toBe("assistant");
});
