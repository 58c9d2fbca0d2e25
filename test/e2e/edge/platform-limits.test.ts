/** Time limits, maintenance, chat access and location checks of the edge handler, in virtual time. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { type EdgeWorkerOptions, edgeWorker, parseTokens, tokenAccess } from "../../../adapters/edge/mod.ts";
import { Agent, entrypoint, MemorySaver, tool } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../src/testing/mod.ts";
import { until } from "../../support/wait.ts";
import { TestChat } from "../../unit/sdk/ai-sdk/test-chat.ts";

const [cronToken, appToken] = ["c".repeat(16), "a".repeat(16)];
const access = tokenAccess(parseTokens(`cron ${cronToken} work\napp ${appToken} read,run`));
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });

/** Deploys a graph whose input lists the durations of its tasks. */
function deploy(options: Partial<EdgeWorkerOptions> = {}) {
  const ports = virtualPorts();
  const store = new MemorySaver({ region: "eu-west-1" });
  const started: number[] = [];
  const slow = entrypoint("slow", async (durations: number[], ctx) => {
    for (const [index, ms] of durations.entries())
      await ctx.task("wait", async () => {
        started.push(index);
        await sleep(ports.timers, ms);
      });
  });
  const worker = edgeWorker(() => ({ access: "open", graphs: [slow], store, ports, ...options }));
  /** Sends a request, and waits until the platform may end the invocation. */
  const send = async (path: string, init: RequestInit = {}, cf?: object) => {
    const background: Promise<unknown>[] = [];
    const request = Object.assign(new Request(`https://edge.test${path}`, init), { cf });
    const response = await ports.settle(worker.fetch(request, {}, { waitUntil: (work) => background.push(work) }));
    const text = await ports.settle(response.text());
    await ports.settle(Promise.all(background));
    return { status: response.status, text };
  };
  const submit = (input: number[], fields: object = {}, cf?: object) => {
    const headers = { "content-type": "application/json", ...bearer(appToken) };
    const body = JSON.stringify({ graph: "slow", runId: "r", input, ...fields });
    return send("/runs", { method: "POST", headers, body }, cf);
  };
  const cron = async () => {
    const startMs = ports.clock.monotonicMs();
    await ports.settle(worker.scheduled({}));
    return ports.clock.monotonicMs() - startMs;
  };
  return { started, send, submit, cron, state: async () => (await store.getRun("r"))?.state };
}

describe("an unattended run", () => {
  test("finishes a step that outlasts its request at the next cron trigger", async () => {
    const { submit, cron, state, started } = deploy();
    await submit([300_000]);
    expect(await cron()).toBeLessThan(320_000);
    expect([(await state())?.status, started]).toEqual(["succeeded", [0, 0]]);
  });

  test("is dead-lettered when the limit cuts off every attempt", async () => {
    const { submit, cron, state, started } = deploy({ maintenanceLimitMs: 40_000 });
    await submit([60_000], { maxAttempts: 2 });
    for (let trigger = 0; trigger < 4; trigger++) expect(await cron()).toBeLessThan(43_000);
    expect(await state()).toMatchObject({ status: "dead", outcome: { error: { code: "DeadLettered" } } });
    // The first attempt made progress by storing its input.
    expect(started).toEqual([0, 0, 0]);
  });

  test("is handed off between its tasks, so that none starts twice", async () => {
    const { submit, cron, state, started } = deploy({ maintenanceLimitMs: 40_000 });
    const durations = Array<number>(6).fill(11_000);
    await submit(durations, { maxAttempts: 1 });
    for (let trigger = 0; trigger < 3; trigger++) await cron();
    expect([(await state())?.status, started]).toEqual(["succeeded", [...durations.keys()]]);
  });

  test("uses up no attempt if it finished a task before the cut-off", async () => {
    const { submit, cron, state, started } = deploy({ maintenanceLimitMs: 120_000 });
    await submit([38_000, 100_000], { maxAttempts: 1 });
    for (let trigger = 0; trigger < 2; trigger++) await cron();
    expect([(await state())?.status, started]).toEqual(["succeeded", [0, 0, 1, 1]]);
  });
});

test("a reader does not take over a run whose longer lease is renewed less often", async () => {
  const { submit, send, started } = deploy({ leaseMs: 30_000 });
  const [, result] = await Promise.all([
    submit([18_000]),
    vi.waitUntil(() => started.length > 0, { interval: 1, timeout: 30_000 }).then(() => send("/runs/r/result")),
  ]);
  expect([JSON.parse(result.text).run.status, started]).toEqual(["succeeded", [0]]);
});

describe("/maintenance", () => {
  test("finishes runs before it responds", async () => {
    const { submit, send, state } = deploy({ access });
    await submit([60_000]);
    expect((await send("/maintenance", { headers: bearer(cronToken) })).status).toBe(204);
    expect((await state())?.status).toBe("succeeded");
  });

  test.each([
    [{ access }, {}, 401],
    [{ access }, bearer(appToken), 403],
    [{}, bearer(cronToken), 403],
  ])("requires the work permission (%#)", async (options, headers, status) => {
    const { submit, send, state } = deploy(options);
    await submit([60_000]);
    expect((await send("/maintenance", { headers })).status).toBe(status);
    expect((await state())?.status).toBe("queued");
  });
});

describe("a run that must stay in the EU", () => {
  const inEu = { context: { residency: { regions: ["eu"] } } };

  test.each([
    [{ colo: "VIE" }, false, true],
    [{ colo: "IAD", country: "DE" }, false, false],
    [{ colo: "IAD" }, true, false],
    [{}, false, false],
    [{}, true, true],
  ])("with the report %o and trustRegion: %s executes: %s", async (cf, trustRegion, executes) => {
    const { submit, started } = deploy({ region: "eu-west-1", trustRegion });
    const { text } = await submit([1], inEu, cf);
    expect([started.length > 0, text.includes("ResidencyViolation")]).toEqual([executes, !executes]);
  });

  test.each([false, true])("continues in Cloudflare's cron trigger only with trustRegion: %s", async (trustRegion) => {
    const { submit, cron, state } = deploy({ region: "eu-west-1", trustRegion });
    await submit([60_000], inEu, { colo: "FRA" });
    vi.stubGlobal("navigator", { userAgent: "Cloudflare-Workers" });
    onTestFinished(() => void vi.unstubAllGlobals());
    await cron();
    expect((await state())?.status).toBe(trustRegion ? "succeeded" : "queued");
  });

  test("does not show its result through a data center outside the EU", async () => {
    const { submit, send } = deploy();
    await submit([1], inEu, { colo: "FRA" });
    expect((await send("/threads/r/state", {}, { colo: "FRA" })).status).toBe(200);
    for (const path of ["/threads/r/state", "/runs/r/result"])
      expect((await send(path, {}, { colo: "IAD" })).text).toContain("ResidencyViolation");
  });
});

describe("chat", () => {
  const agent = (name: string) =>
    Agent.builder(name)
      .llm(scriptedModel([`I am ${name}.`]), { region: "eu-west-1" })
      .build();
  const open = (options: Partial<EdgeWorkerOptions>, cf?: object) => {
    const store = new MemorySaver({ region: "eu-west-1" });
    const worker = edgeWorker(() => ({ graphs: [agent("ann"), agent("bob")], store, ...options }));
    return (request: Request) => worker.fetch(Object.assign(request, { cf }));
  };
  const chat = { graph: "bob", authorize: () => ({ residency: "eu" }), onError: () => undefined };

  test.each([
    ["FRA", ["Hi", "I am bob."]],
    ["IAD", "ResidencyViolation"],
  ])("under a residency rule in %s", async (colo, expected) => {
    const page = await TestChat.load(open({ chat }, { colo }));
    await page.sendMessage({ text: "Hi" });
    if (typeof expected === "string") expect(page.error?.message).toContain(expected);
    else expect(page.transcript).toEqual(expected);
  });

  test("carries an answer through a sleep, a child run and an approval", async () => {
    const helper = agent("ann");
    const common = { description: "A step.", input: z.object({}) };
    const tools = [
      tool({ ...common, name: "nap", execute: (_, ctx) => ctx.sleep(30).then(() => "rested") }),
      helper.asTool({ name: "ask", description: "Asks Ann.", runAs: "child" }),
      tool({ ...common, name: "pay", approval: true, execute: () => "paid" }),
    ];
    const script = [toolCall("nap"), toolCall("ask", { task: "Who?" }), toolCall("pay"), "Done."];
    const bob = Agent.builder("bob").llm(scriptedModel(script), { region: "eu-west-1" }).tools(tools).build();
    const page = await TestChat.load(open({ graphs: [helper, bob], chat }, { colo: "FRA" }), { reconnects: true });
    await page.sendMessage({ text: "Hi" });
    await page.decide(true);
    await until(() => page.transcript[1]?.endsWith("Done."), { what: () => `the answer after ${page.transcript}` });
    expect(page.transcript[1]).toMatch(/rested.*I am ann.*paid/);
  });

  test("closes the runs API until access is set", async () => {
    const list = (headers = {}) => new Request("https://edge.test/runs", { headers });
    expect((await open({ chat })(list())).status).toBe(403);
    expect((await open({ chat, access })(list(bearer(appToken)))).status).toBe(200);
  });

  test("rejects an ambiguous agent", async () => {
    const response = open({ chat: { authorize: () => true } })(new Request("https://edge.test/api/chat/c1/messages"));
    expect(await (await response).json()).toMatchObject({
      error: { code: "InvalidArgument", details: { field: "chat.graph" } },
    });
  });
});
