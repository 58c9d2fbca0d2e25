/** The console's tools for agent developers, in Chromium, against a coordinator and a worker in this process. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { ClusterConfig, Coordinator, dataApiOf, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { Agent, Annotation, createSupervisor, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { RunsApi, SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { scopeRunsToTenant } from "../../../src/run/auth/tenant-isolation.ts";
import { LongTermStore } from "../../../src/storage/long-term-store/long-term-store.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { openBrowser } from "../../support/browser.ts";
import { isLong } from "../../support/seed.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { ConsolePage, desktop } from "./console-page.ts";
import { refunds } from "./refund-agent.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed", "returned a warning");

const model = (...script: Parameters<typeof scriptedModel>[0] & unknown[]) =>
  scriptedModel(script, { delayMs: 20, chunkChars: 50, usage: { inputTokens: 400, outputTokens: 50 } });
const checker = Agent.builder("fact_checker").llm(model("Confirmed.")).build();
const researcher = Agent.builder("researcher")
  .llm(model(toolCall("verify", { task: "Check the date" }), "It opened in 1889."))
  .tools([checker.asTool({ name: "verify", description: "Checks a fact" })])
  .build();
const writer = Agent.builder("writer").llm(model("A draft.")).build();
const editor = createSupervisor({
  name: "editor",
  llm: model(
    ["researcher", "writer"].map((name) => toolCall(`transfer_to_${name}`, { task: "The tower" })),
    "Done.",
  ),
  agents: [researcher.graph, writer.graph],
});

let isBankDown = true;
const order = new StateGraph({ mode: Annotation<string>(), result: Annotation<unknown>() })
  .addNode("reserve", () => ({}))
  .addNode("charge", async ({ mode }, ctx) => {
    if (mode === "fail" && isBankDown) throw new Error("The bank answered 503");
    if (mode === "hang") await new Promise(() => {});
    if (mode === "ask") ctx.interrupt("Charge the card?");
    if (mode === "signal") return { result: [await ctx.waitForSignal("paid"), await ctx.waitForSignal("shipped")] };
    return { result: ctx.context };
  })
  .addEdge(START, "reserve")
  .addEdge("reserve", "charge")
  .compile({ name: "order" });

const pair = new StateGraph({ done: Annotation<boolean>() })
  .addNode("both", async (_state, ctx) => {
    await ctx.runChild(order, { mode: "pay" });
    await ctx.runChild(order, { mode: "signal" });
  })
  .addEdge(START, "both")
  .compile({ name: "pair" });
/** The fourth child asks a question, which keeps the later ones pending. */
const batch = new StateGraph({ size: Annotation<number>() })
  .addNode("spread", async ({ size = 0 }, ctx) => {
    await ctx.startChild(pair, {}, { detached: true });
    const modes = Array.from({ length: size - 1 }, (_, index) => ["pay", "fail"][index] ?? "ask");
    await Promise.allSettled(modes.map((mode) => ctx.runChild(order, { mode }, { concurrency: 1 })));
  })
  .addEdge(START, "spread")
  .compile({ name: "batch" });
const relay = new StateGraph({ depth: Annotation<number>() })
  .addNode("pass", async ({ depth }, ctx) => {
    if (!depth) throw new Error("Nobody is left");
    await ctx.runChild("relay", { depth: depth - 1 });
  })
  .addEdge(START, "pass")
  .compile({ name: "relay" });

const priced = Agent.builder("priced").llm(model("Yes.")).price({ inputPerMillion: 10, outputPerMillion: 20 }).build();
/** Each level calls the agent once itself and once as a child run, and starts the next level. */
const survey = new StateGraph({ depth: Annotation<number>() })
  .addNode("ask", async ({ depth }, ctx) => {
    const input = { messages: [{ role: "user", content: "Well?" }] } as const;
    await ctx.invoke(priced.graph, input);
    await ctx.runChild(priced.graph, input);
    if (depth) await ctx.runChild("survey", { depth: depth - 1 });
  })
  .addEdge(START, "ask")
  .compile({ name: "survey" });

const tokenOf = (subject: string) => `${subject}-0123456789abcdef`;
const access = tokenAccess([
  { subject: "acme", token: tokenOf("acme"), actions: ["read", "run"], tenant: "acme" },
  { subject: "reader", token: tokenOf("reader"), actions: ["read"] },
  { subject: "abroad", token: tokenOf("abroad"), actions: ["read"], tenant: "acme", residency: ["us-east-1"] },
]);
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

let acme: RunsApi;
let globex: RunsApi;
/** Signed in as acme, as a read-only operator, and as acme from outside the EU. */
let ui: ConsolePage;
let reader: ConsolePage;
let abroad: ConsolePage;

async function execute(request: SubmitRequest, runs = acme): Promise<void> {
  await runs.wait((await runs.submit(request)).runId, { until: "pause" });
}

beforeAll(async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-console-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const [listen, region] = ["127.0.0.1:0", "eu-west-1"];
  const saver = closing(SqliteSaver.fromUrl(`sqlite://${folder}/runs.db?region=${region}`));
  await saver.setup();
  const worker = closing(
    await serveWorker({
      listen,
      name: "dublin-1",
      region,
      store: saver,
      captureModelCalls: true,
      graphs: [refunds, editor, order, pair, batch, relay, survey, priced],
      drainMs: 0,
    }),
  );
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [formatAddress(worker.address)],
    heartbeatTimeoutMs: 60_000,
    region,
  });
  const coordinator = closing(new Coordinator({ config, saver }));
  const server = closing(await serveRuns({ listen, coordinator, access, console: true }));
  acme = scopeRunsToTenant(coordinator.runs, "acme", systemPorts.ids);
  globex = scopeRunsToTenant(coordinator.runs, "globex", systemPorts.ids);
  const browser = closing(await openBrowser());
  const signIn = async (subject: string) => {
    const page = new ConsolePage(
      await browser.newPage({ viewport: desktop }),
      `http://${formatAddress(server.address)}/console`,
    );
    await page.open("memory");
    await page.signIn(tokenOf(subject));
    return page;
  };
  [ui, reader, abroad] = [await signIn("acme"), await signIn("reader"), await signIn("abroad")];
});
afterAll(() => stack.disposeAsync());
afterEach(() => {
  isBankDown = true;
  expect([ui, reader, abroad].flatMap(({ errors }) => errors.splice(0))).toEqual([]);
});

it("names parallel and nested sub-agents, and draws the selected one", async () => {
  await execute({ graph: "editor", runId: "article", input: { messages: [{ role: "user", content: "Write" }] } });
  await ui.open("runs?id=article");
  for (const heading of ["researcher 1,350 tokens", "fact_checker 450 tokens", "writer 450 tokens"])
    await ui.see(heading, "[data-kind=agent]");
  for (const name of ["researcher", "writer"])
    await ui.see(name, `[data-kind=node]:has-text('${name}') + [data-kind=tool] + [data-kind=agent]`);
  await ui.see("fact_checker", "[data-kind=tool]:has-text('verify') + [data-kind=agent]");
  await ui.page.click("[data-kind=agent]:has-text('researcher')");
  await ui.see("agent×2", ".graph-node.good");
  await ui.see("It opened in 1889.", "ins");
  await ui.audit("sub-agents");
});

it("shows each model call's prompt, response and cost", async () => {
  const messages = [{ role: "user", content: "Order A-1042 arrived <b>broken</b>. Can I get my money back?" }];
  await execute({ graph: "refunds", runId: "refund-1042", input: { messages } });
  await ui.open("runs?id=refund-1042");
  await ui.see("0.00402", "dt:text('Cost') + dd");
  await ui.page.click("[data-kind=model]:has-text('failed')");
  await ui.see("The upstream server is restarting", ".model-call [role=alert]");
  await ui.audit("model-call-failed");
  await ui.press("Next");
  await ui.see("Call find_order", "[aria-label=Response]");
  await ui.press("Next");
  await ui.see("**99.00 EUR**", "[aria-label=Response]");
  for (const text of ["You handle refunds", "<b>broken</b>", "delivered"]) await ui.see(text, "[aria-label=Prompt]");
  await ui.see("Finds an order", "[aria-label=Tools]");
  await ui.see("temperature: 0.2", "[aria-label=Settings]");
  await ui.see("topK", ".model-call [role=status]");
  await ui.see("0.00201", ".model-call dt:text('Cost') + dd");
  await ui.page.setViewportSize({ ...desktop, height: 1_600 });
  await ui.audit("model-call");
  await ui.press("Show JSON");
  await ui.see('"x-api-key": "[redacted]"', ".model-call pre");
});

it("shows a failure and its retry on one timeline", async () => {
  await execute({ graph: "order", runId: "order-2026-1042", input: { mode: "fail" } });
  isBankDown = false;
  await ui.open("runs?id=order-2026-1042");
  await ui.press("Retry", "Retry 1 run");
  await ui.see("2 steps");
  await ui.see("Stopped");
  await ui.see("Succeeded");
  await ui.audit("retry");
});

it("starts a run with a context, and answers with another", async () => {
  await ui.open("playground?graph=order");
  await ui.page.click("summary:has-text('Context')");
  await ui.fill({ context: "[]", user: "mia", residency: "eu" });
  await ui.press("Start run");
  await ui.see("The context must be an object");
  await ui.fill({ context: '{ "plan": "free" }' });
  await ui.press("Start run");
  await ui.see('plan: "free"', ".json");
  await ui.audit("context");
  await ui.fill({ mode: "ask" });
  await ui.press("Start run");
  await ui.see("Charge the card?");
  const { threadId, runId } = (await acme.list({ user: "mia" })).runs[0]!;
  expect((await dataApiOf(acme).getTimeline({ runId })).residency?.regions).toContain("eu-west-1");
  await ui.open(`threads?id=${threadId}`);
  await ui.page.click("summary:has-text('another context')");
  await ui.fill({ context: '{ "plan": "pro" }' });
  await ui.press("Yes");
  await ui.see('plan: "pro"', ".json");
});

it("sends a signal before a node waits for it, and suggests the awaited one", async () => {
  await execute({ graph: "order", runId: "parcel", input: { mode: "signal" } });
  await ui.open("runs?id=parcel");
  for (const fields of [{ name: "shipped", payload: "DHL" }, { payload: '{ "cents": 900 }' }]) {
    await ui.press("Signal");
    await ui.page.waitForSelector("[name=name][value=paid]");
    await ui.fill(fields);
    if (!fields.name) await ui.audit("signal");
    await ui.press("Send signal");
  }
  expect((await acme.wait("parcel")).output).toMatchObject({ result: [{ cents: 900 }, "DHL"] });
});

it("retries every match of a query, within the token's tenant and permissions", async () => {
  const metadata = { batch: "march" };
  const request = { graph: "order", input: { mode: "fail" }, metadata };
  await Promise.all(Array.from({ length: 53 }, () => execute(request)));
  await execute({ ...request, runId: "other", metadata: { batch: "april" } });
  await execute({ ...request, runId: "other" }, globex);
  isBankDown = false;
  const route = "runs?status=failed&metadata=batch%3Dmarch";
  await reader.open(route);
  await reader.see("order", "tbody");
  expect(await reader.count(".card header button, [type=checkbox]")).toBe(0);
  await ui.open(route);
  await ui.press("Select all matching");
  await ui.see("53 selected");
  await ui.audit("bulk");
  await ui.press("Retry", "Retry 53 runs");
  await ui.see("Retried 53 runs", ".outcomes");
  await ui.press("Dismiss");
  await ui.see("No runs");
  expect((await dataApiOf(acme).searchRuns({ metadata, limit: 200 })).runs).toHaveLength(53);
  for (const runs of [acme, globex]) expect((await runs.get("other")).status).toBe("failed");
});

it("browses and edits memory, within the tenant, user and region", async () => {
  const store = dataApiOf(acme);
  const diet = { namespace: ["profile", "food/drink"], key: "diet", user: "mia" };
  await store.putItem({ ...diet, value: { likes: "tea" }, ttlMs: 86_400_000, context: { residency: "eu" } });
  await dataApiOf(globex).putItem({ namespace: ["plans"], key: "merger", value: {} });
  await ui.open("memory");
  await ui.press("New item");
  await ui.fill({ labels: "policies/refunds", key: "window", value: '{ "days": 30 }' });
  await ui.press("Create");
  await ui.see("days: 30");
  expect(await ui.page.innerText("main")).not.toMatch(/diet|merger/);
  await ui.open("memory?user=mia");
  await ui.see('likes: "tea"');
  await ui.audit("memory");
  for (const label of diet.namespace) await ui.page.click(`a:text('${label}')`);
  await ui.see("food/drink", "[aria-current=true]");
  await ui.press("Edit");
  await ui.fill({ value: '{ "likes": "coffee" }' });
  const vectors = { embedding: [1, 0], embeddedFields: { fields: ["likes"] } };
  await store.putItem({ ...diet, value: { likes: "juice" }, ...vectors, ttlMs: 86_400_000 });
  await ui.press("Save item");
  await ui.see("has changed", "dialog");
  await ui.see('likes: "juice"');
  await ui.press("Back", "Edit");
  await ui.fill({ value: '{ "likes": "coffee" }' });
  await ui.press("Save item");
  await ui.see('likes: "coffee"');
  await ui.see("Expires");
  const embed = async (texts: string[]) => texts.map((text) => (text.includes("coffee") ? [0, 1] : [1, 0]));
  const memories = new LongTermStore(store, { user: "mia", index: { embed, region: "eu-west-1" } });
  expect(await memories.search([], { query: "coffee" })).toMatchObject([
    { value: { likes: "coffee" }, score: 1 },
    { value: { days: 30 }, score: 0 },
  ]);
  await abroad.open("memory?user=mia&tenant=globex");
  await abroad.see("days: 30");
  expect(await abroad.page.innerText("main")).not.toMatch(/diet|merger/);
  await reader.open("memory?tenant=globex");
  await reader.see("Updated");
  expect(await reader.count("main header button")).toBe(0);
  await ui.press("Delete", "Delete item");
  await ui.see("No items");
  expect(await store.getItem(diet)).toBeNull();
});

it("keeps a memory's embedding, or leaves a new memory out of semantic search", async () => {
  const embed = async (texts: string[]) => texts.map((text) => (text.includes("coffee") ? [0, 1] : [1, 0]));
  const memories = new LongTermStore(dataApiOf(acme), { user: "noah", index: { embed, region: "eu-west-1" } });
  await memories.put(["drinks"], "morning", { likes: "tea" });
  await ui.open("memory?user=noah");
  await ui.page.click("a:text('drinks')");
  await ui.see("drinks", "[aria-current=true]");
  await ui.press("Edit");
  await ui.fill({ value: '{ "likes": "coffee" }' });
  await ui.page.click("label:has-text('Keep the current embedding')");
  await ui.press("Save item");
  await ui.see('likes: "coffee"');
  await ui.press("New item");
  await ui.fill({ labels: "private", key: "evening", value: '{ "likes": "wine" }' });
  await ui.page.click("label:has-text('Include in semantic search')");
  await ui.press("Create");
  await ui.see('likes: "wine"');
  expect(await memories.search(["drinks"], { query: "tea" })).toMatchObject([{ value: { likes: "coffee" }, score: 1 }]);
});

it("shows a large tree of child runs one page at a time, and follows its progress", async () => {
  const size = isLong ? 10_000 : 1_000;
  await execute({ graph: "batch", runId: "payroll", input: { size } });
  await reader.open("runs?id=acme/payroll");
  await reader.see(`2 of ${size.toLocaleString("en-US")} ended`);
  await reader.see("Waiting for an answer", ".tree");
  await reader.page.click(".tree [aria-expanded=false]");
  await reader.see("dublin-1eu-west-1", "[data-depth='1']:has-text('waiting')");
  await reader.audit("child-runs");
  expect(await reader.count("*")).toBeLessThan(2_000);
  await reader.press("Next");
  await reader.see("pending", ".tree tbody tr:first-child");
  await reader.page.selectOption("[aria-label='Child status']", "failed");
  await reader.see("The bank answered 503", ".tree tbody tr:only-child");
  await ui.open("runs?id=payroll");
  await ui.page.click(".tree tr:has-text('Waiting for an answer'):has-text('order') a");
  await ui.see("payroll", "dt:text('Parent') + dd");
  await ui.open("inbox?thread=payroll");
  await ui.see("Charge the card?");
  expect(await ui.count("[name=mode]")).toBe(1);
  await ui.audit("child-question");
  await ui.press("Yes");
  await reader.see(`3 of ${size.toLocaleString("en-US")} ended`);
});

it("includes the children and their children in a run's tokens and cost", async () => {
  await execute({ graph: "survey", runId: "survey", input: { depth: 1 } });
  await acme.wait("survey");
  await ui.open("runs?id=survey");
  await ui.page.waitForSelector("dt:text('Cost') + dd:text-is('0.02')");
  await ui.see("1,600 in, 200 out", "dt:text('Tokens') + dd");
  await ui.open("workflows");
  await ui.see("Input tokens", ".card:has-text('Tokens and cost')");
  await ui.see("0.00402", "tr:has-text('refunds'):has([data-label=Cost])");
  await ui.audit("workflows-cost");
});

it("leaves children to their parent in a bulk action", async () => {
  await execute({ graph: "relay", runId: "relay", input: { depth: 1 } });
  await acme.wait("relay");
  await ui.open("runs?graph=relay&status=failed");
  await ui.press("Select all matching");
  await ui.see("1 selected");
  await ui.page.selectOption("[aria-label='Child runs']", "include");
  await ui.see("child", ".tag");
  await ui.press("Select all matching");
  await ui.see("2 selected");
  await ui.audit("bulk-children");
  await ui.press("Retry");
  await ui.see("Retry 1 run?", "dialog");
  await ui.press("Back");
});

it("marks a run that newer input has replaced, and leaves it out of a bulk retry", async () => {
  isBankDown = true;
  const request = { graph: "order", input: { mode: "fail" }, metadata: { batch: "may" } };
  for (const threadId of ["resent", "resent", "single"]) await execute({ ...request, threadId });
  await ui.open("runs?status=failed&metadata=batch%3Dmay");
  await ui.see("replaced", ".tag");
  await ui.press("Select all matching");
  await ui.see("3 selected");
  await ui.press("Retry");
  await ui.see("Retry 2 runs?", "dialog");
  await ui.press("Back");
  isBankDown = false;
});

it("counts the time until a running, queued or waiting run is cancelled", async () => {
  await execute({ graph: "order", runId: "waiting", input: { mode: "signal" } });
  for (const runId of ["running", "queued"])
    await acme.submit({ graph: "order", runId, threadId: "stuck", input: { mode: "hang" } });
  await ui.open("runs?id=running");
  await ui.see("charge running", ".waterfall");
  // In hours, the test's own duration does not show.
  using _clock = vi.spyOn(systemPorts.clock, "wallMs").mockImplementation(() => Date.now() + 2 * 3_600_000);
  for (const runId of ["waiting", "queued", "running"]) {
    await acme.cancel(runId);
    await ui.open(`runs?id=${runId}`);
    await ui.see(runId, "h1");
    await ui.see("2.0 h", "dt:text('Duration') + dd");
  }
  await ui.see("charge cancelled", ".waterfall");
  await ui.audit("cancelled-run");
});
