/** Lists and run pages say what a run waits for, what it has started, and what has become of it. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { Annotation, raceWaits, START, StateGraph, workflow } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { expectWarnings } from "../../support/warnings.ts";
import type { ConsolePage } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed");

const hourMs = 3_600_000;
const invoice = workflow("invoice", (_id: string, ctx) =>
  raceWaits(ctx, { overdue: { sleep: hourMs }, paid: { signal: "payment" }, disputed: { signal: "dispute" } }),
);
const sync = workflow(
  { name: "sync", key: (edit: string) => edit.split(":")[0]!, whenBusy: "interrupt" },
  (_edit: string, ctx) =>
    ctx.task({ name: "push", retry: { maxAttempts: 2, initialInterval: hourMs, maxInterval: hourMs } }, () => {
      throw new Error("The CRM is down");
    }),
);
const publish = workflow("publish", (post: string, ctx) => ctx.submit(invoice, post));
const reject = workflow("reject", (reason: string) => {
  throw new Error(reason);
});
const approval = workflow("approval", async (_order: string, ctx) => {
  await ctx.task("prepare", () => "ready");
  await ctx.interrupt("Ship it?");
  await ctx.task("ship", () => "shipped");
});
const slow = workflow("slow", async (_input: string, ctx) => {
  await ctx.interrupt("Go on?");
  // The work after the wait takes most of the axis.
  await ctx.task("work", () => {
    clockOffsetMs += 60_000;
  });
});
const notes = new StateGraph({ text: Annotation<string>() })
  .addNode("draft", () => ({}))
  .addEdge(START, "draft")
  .compile({ name: "notes", interruptBefore: ["draft"] });

/** Moves the app's wall clock, so that a run can wait for days. */
let clockOffsetMs = 0;
const clock = { ...systemPorts.clock, wallMs: () => systemPorts.clock.wallMs() + clockOffsetMs };
const app = createApp({
  graphs: { invoice, sync, publish, reject, approval, slow, notes },
  store: "memory:",
  ports: { ...systemPorts, clock },
});
const stack = new AsyncDisposableStack();
let ui: ConsolePage;

beforeAll(async () => {
  ui = await (await serveConsole(app, stack))("runs", tokens.operator);
});
afterAll(() => stack.disposeAsync());
afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

const pauses = (runId: string) => app.runs.wait(runId, { until: "pause" });

it("links a run to what it has submitted, and counts a race of signals as waiting for a signal", async () => {
  const invoiceId = await (await app.graphs.publish.submit("post-7", { runId: "publisher" })).result();
  await pauses(invoiceId);
  await ui.open("runs?id=publisher");
  await ui.see("Waiting for the signal payment", "section:has(h2:text('Submitted runs'))");
  await ui.audit("submitted-runs");
  await ui.page.click(`.tree a[title="${invoiceId}"]`);
  await ui.see(invoiceId, "h1");
  await ui.open("runs?graph=invoice&waiting=a+signal");
  await ui.see('"payment" or "dispute"', "tbody tr:only-child");
});

it("shows the delay of a run with a key, and its input after a cancellation", async () => {
  const run = await app.graphs.sync.submit("delayed:first edit", { runId: "delayed", delayMs: hourMs });
  await ui.open("runs?graph=sync");
  await ui.see("Delayed until", "tbody tr:has-text('Place 1')");
  await ui.open("runs?id=delayed");
  await ui.see("Delayed until", ".notice:has-text('first edit')");
  await run.cancel();
  await ui.see("Cancelled", "header .badge");
  await ui.see("first edit", "[role=tabpanel]");
});

it("shows the input of a graph's run that was cancelled before it started", async () => {
  await app.runs.submit({ graph: "notes", runId: "ahead", threadId: "notes", input: { text: "one" } });
  await pauses("ahead");
  await app.runs.submit({
    graph: "notes",
    runId: "behind",
    threadId: "notes",
    input: { text: "second note" },
    whenBusy: "hold",
  });
  await app.runs.cancel("behind");
  await ui.open("runs?id=behind");
  await ui.see("second note", "[role=tabpanel]");
});

it("shows a replaced run's input and last error, and links to its replacement", async () => {
  await app.graphs.sync.submit("acme:old edit", { runId: "old" });
  await pauses("old");
  await app.graphs.sync.submit("acme:new edit", { runId: "new" });
  await ui.open("runs?id=old");
  await ui.see("Replaced", ".notice");
  await ui.see("The CRM is down", ".notice");
  await ui.see("old edit", "[role=tabpanel]");
  await ui.page.click(".notice:has-text('Replaced') a:text('new')");
  await ui.see("Run new", "h1");
});

it("sends one answer for a double click, and names its sender", async () => {
  await app.graphs.approval.submit("order-1", { runId: "order", user: "mia" });
  await pauses("order");
  await ui.open("runs?id=order");
  await ui.page.waitForSelector("button:text('Yes'):enabled");
  ui.requests.length = 0;
  // Both clicks arrive before the page can disable the button.
  await ui.page.evaluate("{ const yes = document.querySelector('main button.primary'); yes.click(); yes.click(); }");
  await ui.see("Succeeded", "header .badge");
  await ui.see("by operator");
  expect(ui.requests.filter((url) => url.endsWith("/Resume"))).toHaveLength(1);
});

it("clears the error filter with the workflow, and allows spaces in a metadata filter", async () => {
  await app.runs.wait((await app.graphs.reject.submit("Card declined", { metadata: { customer: 7 } })).id);
  await app.runs.wait((await app.graphs.publish.submit("post-8", { runId: "for-7", metadata: { customer: 7 } })).id);
  const [{ errorGroup } = { errorGroup: "" }] = (await app.runs.getStats({ graph: "reject" })).failures;
  await ui.open(`runs?graph=reject&error=${errorGroup}`);
  await ui.see("Card declined", "tbody");
  await ui.page.selectOption("[aria-label=Graph]", "publish");
  await ui.see("publisher", "tbody");
  await ui.fill({ metadata: " customer = 7 " });
  await ui.press("Search");
  await ui.see("for-7", "tbody tr:only-child");
});

it("repeats no label on the time axis after a long wait", async () => {
  await app.graphs.slow.submit("", { runId: "slow" });
  await pauses("slow");
  clockOffsetMs = 72 * hourMs;
  await app.runs.resume({ threadId: "slow", answer: true });
  await app.runs.wait("slow");
  await ui.open("runs?id=slow");
  await ui.see("3 days", ".tick");
  const labels = await ui.page.evaluate<string[]>(
    "[...document.querySelectorAll('.tick')].map((tick) => tick.textContent)",
  );
  expect(labels).toEqual([...new Set(labels)]);
});
