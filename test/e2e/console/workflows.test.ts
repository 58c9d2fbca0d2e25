/** Following and answering a workflow in the console, in Chromium, against a worker in this process. */
import { setTimeout } from "node:timers/promises";
import { createUIMessageStreamResponse, isStepCount, tool } from "ai";
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { ClusterConfig, Coordinator, dataApiOf, type RunsApi, serveRuns } from "../../../adapters/cluster/mod.ts";
import { createDialer } from "../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Agent, entrypoint, forStaff, MemorySaver, workflow } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { durableTurn, streamText, toUIMessageStream } from "../../../src/sdk/ai-sdk/turn/mod.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { openBrowser } from "../../support/browser.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { ConsolePage, desktop } from "./console-page.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed", "Attempt failed", "Cannot connect to worker", "Run is waiting for a worker");

const markup = "<b>ACME</b>";
const ledger = Promise.withResolvers<string>();
const retryPolicy = { maxAttempts: 2, initialInterval: 1, retryOn: () => true };
const invoice = entrypoint({ name: "invoice", replay: "named" }, async ({ file }: { file: string }, ctx) => {
  await ctx.task({ name: "download", id: file }, () => ({ pages: 2 }));
  await ctx.task("recognize", () => ({ vendor: markup, lines: ["Consulting in March", "Travel", "Accommodation"] }));
  await ctx.task({ name: "notify", retryPolicy }, () => Promise.reject(new Error("No mail server"))).catch(() => {});
  return await ctx.task("book", () => ledger.promise);
});
const batch = entrypoint({ name: "batch" }, async (size: number, ctx) => {
  for (let n = 1; n <= size; n++) await ctx.task({ name: "import", id: `row-${n}` }, () => n);
});
const schema = z.object({
  approved: z.boolean(),
  costCenter: z.enum(["IT", "Sales"]).describe("Who pays for it"),
  cents: z.number().int().min(0),
  reference: z.string(),
  note: z.string().optional(),
});
const review = entrypoint({ name: "review", replay: "named" }, (_input, ctx) =>
  ctx.interrupt(forStaff("Pay?"), { schema }),
);
const confirm = entrypoint({ name: "confirm", replay: "named" }, (_input, ctx) => ({ answer: ctx.interrupt("Pay?") }));

const vendor = { total: "990,00" as string | number, charges: 0, modelCalls: 0 };
const decision = z.object({ approved: z.boolean(), costCenter: z.enum(["IT", "Sales"]) });
/** Gives the timeline's bars a length. */
const respond = <T>(ms: number, value: T) => setTimeout(ms, value);
const payInvoice = workflow("pay-invoice", async (_input: { file: string }, ctx) => {
  await ctx.task("charge", () => respond(120, { charge: `ch_${++vendor.charges}`, cents: 490 }));
  const { total } = await ctx.task(
    { name: "extract", retryPolicy: { ...retryPolicy, initialInterval: 60 } },
    async () => {
      if (await respond(140, ++vendor.modelCalls % 2 === 1)) throw new Error("The model answered 503");
      return { vendor: "ACME", total: vendor.total };
    },
  );
  await ctx.task("book", async () => {
    if (typeof (await respond(70, total)) !== "number")
      throw new TypeError(`The total must be a number, got "${total}"`);
    return "entry 17";
  });
  await ctx.sleep(1_000, { id: "settle" });
  const { costCenter } = ctx.interrupt(`Pay ACME ${total} EUR?`, { schema: decision });
  return { entry: `${costCenter}/${total}` };
});
const priced: string[] = [];
const prices = workflow("prices", async (_input, ctx) => {
  let sum = 0;
  for (const id of ["teapot", "kettle", "cup"])
    sum += await ctx.task({ name: "price", id }, () => (priced.push(id) === 1 ? -100 : 4));
  if (sum < 0) throw new Error("A price is negative");
  return sum;
});
const subscription = workflow("subscription", async (_input: null, ctx) => {
  await ctx.waitForSignal("payment", { schema: z.object({ cents: z.number() }) });
  await ctx.sleep(30 * 86_400_000, { id: "month" });
  return ctx.continueAsNew(null);
});

const bank = { isOpen: false };
const poll = workflow("poll", (_input, ctx) =>
  ctx.task({ name: "statement", retryPolicy: { ...retryPolicy, initialInterval: 60_000, pause: true } }, () =>
    bank.isOpen ? "balanced" : Promise.reject(new Error("The bank is closed")),
  ),
);
const drafts = ["Dear [name]", "Dear Mia"];
const writer = Agent.builder("writer")
  .llm(scriptedModel(() => drafts.shift()!))
  .replay("named")
  .build();
const reply = workflow("reply", async () => {
  const { text } = await writer.invoke("Write to Mia");
  if (text.includes("[")) throw new Error("The draft has a placeholder");
  return text;
});
const translator = Agent.builder("translator")
  .llm(scriptedModel(() => "Hallo"))
  .replay("named")
  .build();
const translate = workflow("translate", async (_input, ctx) => {
  await translator.invoke("Hello");
  await ctx.task("footer", () => translator.invoke("Regards").then(({ text }) => text));
  throw new Error("The printer is offline");
});

const chat = durableTurn({ name: "chat" }, () => {
  const model = scriptedModel([toolCall("refund", { order: "7" }), "Order 7 is refunded."]);
  const refund = tool({ inputSchema: z.object({ order: z.string() }), execute: () => "done" });
  const { stream } = streamText({ model, prompt: "Refund order 7", tools: { refund }, stopWhen: isStepCount(2) });
  return createUIMessageStreamResponse({ stream: toUIMessageStream({ stream }) });
});

const syncDone = Promise.withResolvers<void>();
const sync = workflow({ name: "sync", concurrency: 1 }, (_input, ctx) => ctx.task("pull", () => syncDone.promise));
const deployed: { id?: string } = {};
const changed = workflow("changed", async (_input, ctx) => {
  await ctx.task({ name: "charge", ...deployed }, () => 1);
  return ctx.interrupt("Ship?");
});

const saver = new MemorySaver();
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

async function startPayoutWorker(listen: string, transfer: () => Promise<string>) {
  const payout = workflow("payout", (_input, ctx) => ctx.task("transfer", transfer));
  return closing(await serveWorker({ listen, store: saver, graphs: [payout], drainMs: 0 }));
}

let doomed: Awaited<ReturnType<typeof startPayoutWorker>>;
let runs: RunsApi;
let ui: ConsolePage;

beforeAll(async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  const listen = "127.0.0.1:0";
  const graphs = [
    invoice,
    batch,
    review,
    confirm,
    payInvoice,
    prices,
    subscription,
    poll,
    reply,
    writer,
    translate,
    chat,
    sync,
    changed,
  ];
  const worker = closing(await serveWorker({ listen, store: saver, graphs, drainMs: 0 }));
  doomed = await startPayoutWorker(listen, () => new Promise(() => {}));
  const workers = [worker, doomed].map(({ address }) => formatAddress(address));
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, heartbeatTimeoutMs: 600_000 });
  const coordinator = closing(new Coordinator({ config, saver }));
  const server = closing(await serveRuns({ listen, coordinator, console: true }));
  runs = coordinator.runs;
  const page = await closing(await openBrowser()).newPage({ viewport: desktop });
  ui = new ConsolePage(page, `http://${formatAddress(server.address)}/console`);
});
afterAll(() => stack.disposeAsync());
afterEach(async () => {
  expect(ui.errors.splice(0)).toEqual([]);
  expect(await ui.count("main b")).toBe(0);
});

const row = (name: string) => `.waterfall-row:has(.name:text-is("${name}"))`;

async function openQuestion(graph: string, threadId: string): Promise<void> {
  await runs.wait((await runs.submit({ graph, threadId, input: {} })).runId);
  await ui.open(`threads?id=${threadId}`);
  await ui.see(threadId, "h1");
  await ui.see("Pay?");
}

async function expectResult(threadId: string, values: unknown): Promise<void> {
  await expect.poll(async () => (await runs.getState({ threadId })).values, { timeout: 30_000 }).toEqual(values);
}

it("shows the input and every task, and follows the running one to its result", async () => {
  const { runId } = await runs.submit({ graph: "invoice", input: { file: "march.pdf" } });
  await ui.open(`runs?id=${runId}`);
  await ui.see("Running", row("book"));
  await ui.see('file: "march.pdf"', "[role=tabpanel]");
  await ui.see('{"pages":2}', `${row("download")}:has-text("march.pdf")`);
  await ui.see("No mail server", `${row("notify")}:has-text("2 attempts")`);
  await ui.page.click(row("recognize"));
  await ui.see(`vendor: "${markup}"`, ".row-details");
  await ui.see("4 tasks");
  // A run that takes a second to start also gets a row for its time in the queue.
  expect(await ui.count(".waterfall-row:not([data-kind=queue])")).toBe(4);
  expect(await ui.count(".graph, .change")).toBe(0);
  await ui.audit("workflow-tasks");
  ledger.resolve("entry 17");
  await ui.see("entry 17", row("book"));
  await ui.see("entry 17", ".run-output");
});

it("opens a long run at its end, and finds earlier tasks", async () => {
  const { runId } = await runs.submit({ graph: "batch", input: 130 });
  await runs.wait(runId);
  await ui.open(`runs?id=${runId}`);
  await ui.see("row-130", row("import"));
  expect(await ui.count(".waterfall-row")).toBe(100);
  await ui.press("Show earlier steps");
  await ui.see("130 tasks");
  await ui.open(`runs?id=${runId}&search=row-13`);
  await ui.see("2 tasks");
});

it("takes an invoice through a failed task, a retry from an earlier one, and an answer", async () => {
  await runs.wait(
    (await runs.submit({ graph: "pay-invoice", runId: "INV-2041", threadId: "INV-2041", input: { file: "march.pdf" } }))
      .runId,
  );
  await ui.open("runs?id=INV-2041");
  await ui.see("The task book failed", ".notice");
  await ui.see("workflows.test.ts", ".stack-trace");
  await ui.page.click(row("extract"));
  await ui.see("The model answered 503", ".attempts li:has-text('Attempt 1')");
  await ui.see('total: "990,00"', ".row-details");
  await ui.audit("workflow-failed");

  vendor.total = 990;
  await ui.page.click(".row-details >> text=Retry from this task");
  await ui.see('Finished work that is discarded: "extract"', "dialog");
  expect(await ui.page.innerText("dialog")).not.toContain("charge");
  await ui.audit("retry-from");
  await ui.press("Retry from extract");

  await ui.see("Waiting for an answer", ".badge");
  await ui.see("Pay ACME 990 EUR?", ".question");
  await ui.see("Discarded", row("extract"));
  await ui.see("Failed, and was retried");
  await ui.see("Slept until");
  await ui.see("The time axis skips");
  await ui.page.selectOption("label:has-text('approved') select", "Yes");
  await ui.page.selectOption("label:has-text('costCenter') select", "IT");
  await ui.page.click("[aria-expanded=true]");
  await ui.audit("workflow-run");
  await ui.press("Resume");

  await ui.see('entry: "IT/990"', ".run-output");
  await ui.see("Pay ACME 990 EUR?", row("Received an answer"));
  expect(vendor.charges).toBe(1);
});

it("asks what to do with the other items of a loop before it retries from one", async () => {
  await runs.wait((await runs.submit({ graph: "prices", runId: "prices", input: null })).runId);
  await ui.open("runs?id=prices");
  await ui.page.click(`${row("price")}:has-text("teapot")`);
  await ui.press("Retry from this task");
  await ui.page.click("[name=siblings][value=keep]");
  await ui.page.waitForSelector("dialog:not(:has(.skeleton))");
  await ui.press("Retry from price");
  await ui.see("12", ".run-output");
  expect(priced).toEqual(["teapot", "kettle", "cup", "teapot"]);
});

it("leads with a delay, a signal and a sleep, and ends each from the page", async () => {
  await runs.submit({ graph: "subscription", runId: "subscription", input: null, delayMs: 3_600_000 });
  await ui.open("runs?id=subscription");
  await ui.see("Delayed until", ".badge");
  await ui.press("Start now");
  await ui.see("Waiting for the signal payment", ".badge");
  await ui.page.fill("label:has-text('cents') input", "500");
  await ui.audit("workflow-signal");
  await ui.press("Send signal");
  await ui.see("Sleeping until", ".badge");
  await ui.see('{"cents":500}', row("Received the signal payment"));
  await ui.press("Wake now");
  await ui.see("Round 2");
  await ui.see("Was delayed");
  await ui.see("Waiting for the signal payment", ".badge");
  expect(await ui.page.innerText("main")).not.toMatch(/interrupted/i);
});

it("shows a paused retry's count, due time and last error, and ends it early", async () => {
  await runs.wait((await runs.submit({ graph: "poll", runId: "poll", input: null })).runId, { until: "pause" });
  await ui.open("runs?id=poll");
  await ui.see("attempt 1 of statement has failed", ".card:has(h2:has-text('Waiting to retry until'))");
  await ui.see("The bank is closed", row("statement"));
  await ui.audit("workflow-retry");
  bank.isOpen = true;
  await ui.press("Retry now");
  await ui.see("balanced", ".run-output");
});

it("says that a run waits for its workflow's limit", async () => {
  await runs.submit({ graph: "sync", runId: "sync-1", input: null });
  await expect.poll(async () => (await runs.get("sync-1")).status, { timeout: 30_000 }).toBe("running");
  await runs.submit({ graph: "sync", runId: "sync-2", input: null });
  await ui.open("runs?id=sync-2");
  await ui.see("Waiting for its limit", ".notice");
  await ui.audit("workflow-limit");
  syncDone.resolve();
  await ui.see("The run returned nothing");
});

it("says how to continue a refused run, and can retry or cancel it", async () => {
  await runs.wait((await runs.submit({ graph: "changed", runId: "changed", input: null })).runId);
  deployed.id = "new";
  await ui.open("runs?id=changed");
  await ui.press("Yes");
  await ui.see("roll back", ".notice:has-text('The deployed code cannot continue this run')");
  await ui.audit("workflow-refused");
  expect(await ui.count("header button:disabled")).toBe(0);
  delete deployed.id;
  await ui.press("Retry", "Retry 1 run");
  await ui.see("true", ".run-output");
});

it("does not offer the question of a newer run on the page of the one that it replaced", async () => {
  for (const runId of ["older", "newer"])
    await runs.wait((await runs.submit({ graph: "confirm", runId, threadId: "shared", input: {} })).runId);
  await ui.open("runs?id=older");
  await ui.see("Replaced", ".notice");
  expect(await ui.count(".question")).toBe(0);
});

it("retries from a call of an agent", async () => {
  await runs.wait((await runs.submit({ graph: "reply", runId: "reply", input: null })).runId);
  await ui.open("runs?id=reply");
  await ui.page.click(row("writer"));
  await ui.audit("workflow-agent");
  await ui.press("Retry from this task");
  await ui.see('discarded: "writer"', "dialog");
  await ui.press("Retry from writer");
  await ui.see("Dear Mia", ".run-output");
  await ui.see("Discarded", `${row("writer")}[data-discarded=true]`);
  // The page polls the timeline separately, so the new call can appear after the output.
  await expect.poll(() => ui.count("[data-kind=agent]:not([data-discarded=true])")).toBe(1);
});

it("offers the enclosing task instead of an agent that is called inside it", async () => {
  await runs.wait((await runs.submit({ graph: "translate", runId: "translate", input: null })).runId);
  await ui.open("runs?id=translate");
  await ui.page.click(`${row("translator")} >> nth=1`);
  await ui.see("Started at", ".row-details");
  expect(await ui.count(".row-details button")).toBe(0);
  await ui.page.click(`${row("translator")} >> nth=0`);
  await ui.see("Retry from this task", ".row-details");
});

it("shows no hand-off for a run that a short-lived coordinator has only stored", async () => {
  const dialer = createDialer({ transport: "grpc" });
  const sender = new CoordinatorCore({ saver, workers: [], dialer, ports: systemPorts, requestScoped: true });
  const service = new RunsService(sender, { ownsThread: () => false });
  const { graph } = await runs.get((await runs.submit({ graph: "batch", input: 0 })).runId);
  await service.api.submit({ graph: "batch", version: graph.version, runId: "stored", input: 1 });
  service.close();
  await sender.close();
  expect((await runs.wait("stored")).run.history).toMatchObject([{ reason: "drained", worker: "" }]);
  await ui.open("runs?id=stored");
  await ui.see("row-1", row("import"));
  await ui.see("Duration", "dl");
  expect(await ui.page.innerText("main")).not.toMatch(/Handed off|Attempts/);
});

it("shows a turn's answer, model calls and tool calls without its records", async () => {
  await runs.wait((await runs.submit({ graph: "chat", runId: "turn", input: {} })).runId);
  await ui.open("runs?id=turn");
  await ui.see("Order 7 is refunded.", ".run-output .bubble");
  await ui.see('{"input":{"order":"7"},"output":"done"}', row("tool refund"));
  await ui.see("Order 7 is refunded.", row("model"));
  await ui.audit("turn");
  expect(await ui.page.innerText("main")).not.toMatch(/stopWhen|streamText#|segments/);
});

it("hides the node and the state that an agent adds for itself", async () => {
  drafts.push("Hello");
  await runs.wait(
    (await runs.submit({ graph: "writer", runId: "writer", input: { messages: [{ role: "user", content: "Hi" }] } }))
      .runId,
  );
  await ui.open("runs?id=writer");
  await ui.see("Hello", ".run-output .bubble");
  await ui.see("Hello", "ins");
  await ui.see("agent", ".graph-node");
  await ui.audit("builder-agent");
  expect(await ui.page.innerText("main")).not.toMatch(/background|ticket|lastInputTokens/);
});

it("shows where a worker's end cut off a task", async () => {
  const { runId } = await runs.submit({ graph: "payout", input: null });
  await ui.open(`runs?id=${runId}`);
  await ui.see("Running", row("transfer"));
  await doomed.close({ drainMs: 0 });
  await ui.see("Waiting for a worker", ".notice");
  await startPayoutWorker(formatAddress(doomed.address), () => Promise.resolve("sent"));
  await ui.see("Continued on", "[data-kind=handoff]");
  await ui.page.click(`${row("transfer")}:has-text("sent")`);
  await ui.see("Cut off", ".attempts li:has-text('Attempt 1')");
  await ui.audit("workflow-crash");
});

it("draws a form from the question's schema, and sends each field with its type", async () => {
  await openQuestion("review", "with-schema");
  expect(await ui.page.innerText("main")).not.toContain("staff-question");
  await ui.page.selectOption("label:has-text('approved') select", "No");
  await ui.page.selectOption("label:has-text('Who pays for it') select", "Sales");
  await ui.page.fill("label:has-text('cents') input", "9900");
  await ui.page.fill("label:has-text('reference') input", "42");
  await ui.audit("question-form");
  await ui.press("Resume");
  await expectResult("with-schema", { approved: false, costCenter: "Sales", cents: 9_900, reference: "42" });
});

it("draws that form in the playground too", async () => {
  const { runId } = await runs.submit({ graph: "review", input: {} });
  await ui.open(`playground?graph=review&run=${runId}`);
  await ui.see("Who pays for it");
});

it.each([
  ["Yes", true],
  ["No", false],
])("sends %s as a boolean if there is no schema", async (button, answer) => {
  await openQuestion("confirm", `pressed-${button}`);
  expect(await ui.count("main input[name=text]")).toBe(0);
  if (answer) await ui.audit("question-yes-no");
  await ui.press(button);
  await expectResult(`pressed-${button}`, { answer });
});

it("sends text or JSON only on request, and never takes one for the other", async () => {
  await openQuestion("confirm", "as-text");
  await ui.page.selectOption("[name=mode]", "Text");
  await ui.fill({ text: "false" });
  await ui.press("Resume");
  await expectResult("as-text", { answer: "false" });

  await openQuestion("confirm", "as-json");
  await ui.page.selectOption("[name=mode]", "JSON");
  await ui.fill({ json: "no" });
  await ui.press("Resume");
  await ui.see("is not JSON");
  await ui.fill({ json: '{ "cents": 5 }' });
  await ui.press("Resume");
  await expectResult("as-json", { answer: { cents: 5 } });
});

it("fits every cell of the Threads page on a phone", async () => {
  const threadId = "invoice-2027-0042-from-acme-consulting";
  const metadata = { vendor: "ACME Consulting and Travel Services of Western Europe", invoice: "2027-0042" };
  await dataApiOf(runs).createThread({ threadId, metadata });
  await openQuestion("confirm", threadId);
  await ui.open("threads");
  await ui.see(metadata.vendor, "tbody");
  await ui.audit("workflow-threads");
  await ui.page.setViewportSize({ width: 360, height: 740 });
  const findClipped = `[...document.querySelectorAll("html, .table-scroller, td")]
    .filter((element) => element.scrollWidth > element.clientWidth + 1).map(({ outerHTML }) => outerHTML.slice(0, 80))`;
  expect(await ui.page.evaluate(findClipped)).toEqual([]);
  await ui.page.setViewportSize(desktop);
});
