/** An operator finds what is failing on the console's first page, and repairs it. For screenshots, the day has 2,000 runs. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { type ConsolePage, desktop } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed");

const scale = process.env.AGENTMATIC_TEST_SCREENSHOTS ? 1 : 0;
const hourMs = 3_600_000;
const outage = "The payment gateway answered 503 for invoice";
const markup = "<img src=x onerror=alert(1)> is not a valid tax ID";
const gateway = { isUp: false };
const calls = { load: 0, charged: 0 };

interface Job {
  readonly n: number;
  readonly fault?: "outage" | "tax" | "bounce" | undefined;
}

const billing = workflow("charge-invoice", async ({ n, fault }: Job, ctx) => {
  await ctx.task("load", () => void calls.load++);
  try {
    await ctx.task("charge", () => {
      if (fault === "tax") throw new Error(markup);
      if (fault === "outage" && !gateway.isUp) throw new Error(`${outage} ${n}`);
      calls.charged++;
    });
  } catch (error) {
    await ctx.task("mark failed", () => n);
    throw error;
  }
});
const mail = workflow("send-mail", ({ fault }: Job, ctx) =>
  ctx.task("deliver", () => (fault ? Promise.reject(new Error("The mailbox is full")) : "sent")),
);
const embed = workflow("index-document", ({ n }: Job, ctx) => ctx.task("embed", () => n));
const sync = workflow({ name: "sync-crm", concurrency: { name: "crm", limit: 2 } }, ({ n }: Job, ctx) =>
  n < 0 ? ctx.waitForSignal("done") : ctx.task("pull", () => n),
);
const onboard = workflow({ name: "onboard-customer", key: ({ n }: Job) => `customer-${n}` }, (_job, ctx) =>
  ctx.sleep(72 * hourMs),
);
const refund = workflow("approve-refund", (_job, ctx) => ctx.interrupt("Refund this order?"));
const unused = workflow("year-end-report", () => "done");
const app = createApp({ graphs: { billing, mail, embed, sync, onboard, refund, unused }, store: "memory:" });
const stack = new AsyncDisposableStack();
/** How many runs of `charge-invoice` have been submitted with each fault. */
const billed = { none: 0, outage: 0, tax: 0 };
let openConsole: Awaited<ReturnType<typeof serveConsole>>;
let ui: ConsolePage;
let serial = 0;

async function execute(graph: string, count: number, job: Partial<Job> = {}): Promise<void> {
  const run = async () => {
    const n = ++serial;
    const request = { graph, input: { n, ...job }, metadata: { customer: String(10_000 + n) } };
    await app.runs.wait((await app.runs.submit(request)).runId, { until: "pause" });
  };
  await Promise.all(Array.from({ length: count }, run));
}

async function bill(count: number, fault?: "outage" | "tax"): Promise<void> {
  billed[fault ?? "none"] += count;
  await execute("charge-invoice", count, { fault });
}

/** Fills the last day, in which the gateway has been down for three hours. */
async function seedDay(): Promise<void> {
  let agoMs = 0;
  using _clock = vi.spyOn(systemPorts.clock, "wallMs").mockImplementation(() => Date.now() - agoMs);
  const steps = scale ? 47 : 5;
  for (let step = 0; step < steps; step++) {
    agoMs = (23.25 - (step * 23) / (steps - 1)) * hourMs;
    const load = scale * (0.55 - 0.45 * Math.cos(step / 6) + ((step * 7) % 5) / 20);
    const isDown = agoMs < 3 * hourMs;
    await execute("send-mail", 2 + Math.round(35 * load));
    await execute("send-mail", Number(step % 9 === 4), { fault: "bounce" });
    await execute("index-document", Math.round(9 * load) * (step % 3));
    await execute("sync-crm", 1 + Math.round(6 * load));
    if (step % 4 === 1)
      await app.runs.cancel((await app.runs.submit({ graph: "send-mail", input: { n: 0 }, delayMs: hourMs })).runId);
    await bill(isDown ? 0 : 1 + Math.round(13 * load));
    await bill(isDown ? 7 + Math.round(40 * load) : 0, "outage");
    await bill(Number(step % 2 === 0), "tax");
  }
  await execute("onboard-customer", 2 + 10 * scale);
  await execute("approve-refund", 1 + 6 * scale);
  await execute("sync-crm", 2, { n: -1 });
  for (let n = 0; n < 3 + 35 * scale; n++)
    await app.runs.submit({ graph: "sync-crm", runId: `queued-${n}`, input: { n } });
}

beforeAll(async () => {
  openConsole = await serveConsole(app, stack);
  await seedDay();
  ui = await openConsole("", tokens.operator);
});
afterAll(() => stack.disposeAsync());
afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

const row = (graph: string) => `tr:has(th:has-text('${graph}'))`;
const group = (text: string) => `.failure-group:has-text('${text}')`;

/** Follows a number's link, and checks that the list has as many runs. */
async function followCount(route: string, link: string, count: number): Promise<void> {
  await ui.open(route);
  await ui.page.click(`${link}:text-is('${count}')`);
  await ui.press("Select all matching");
  await ui.page.waitForSelector(`h2:text-is('${count} selected')`);
}

async function waitForBilling(): Promise<void> {
  const list = () => app.runs.list({ graph: "charge-invoice", statuses: ["queued", "running"] });
  await expect.poll(list, { timeout: 30_000 }).toMatchObject({ runs: [] });
}

async function auditInBothThemes(name: string): Promise<void> {
  await ui.page.mouse.move(0, 0);
  for (const theme of ["dark", "light"]) {
    await ui.page.evaluate(`document.documentElement.dataset.theme = "${theme}"`);
    await ui.page.setViewportSize({ ...desktop, height: 660 });
    await ui.audit(theme === "light" ? name : `${name}-dark`);
  }
}

it("opens on the workflows, with the one that fails most first, and links each number to its runs", async () => {
  await ui.see("charge-invoice", "tbody tr:first-child");
  await ui.see("None in this period", row("year-end-report"));
  await ui.see("oldest", row("sync-crm"));
  await auditInBothThemes("console");
  const cell = (graph: string, label: string) => `${row(graph)} [data-label=${label}] .stat`;
  await followCount("", cell("charge-invoice", "Failed"), billed.outage + billed.tax);
  await followCount("", cell("charge-invoice", "Succeeded"), billed.none);
  await followCount("", cell("sync-crm", "Backlog"), 3 + 35 * scale);
  await followCount("", cell("approve-refund", "Waiting"), 1 + 6 * scale);
  await ui.open("");
  await ui.press("1 hour");
  await ui.page.waitForSelector(`${cell("charge-invoice", "Succeeded")}:text-is('0')`);
  await ui.open("");
  await ui.page.click(`${row("sync-crm")} a:has-text('oldest')`);
  await ui.see("queued-0", "h1");
});

it("groups a workflow's failures by error, and shows an error's markup as text", async () => {
  await ui.open("");
  await ui.page.click("th a:text-is('charge-invoice')");
  await ui.see(markup, ".failure-group + .failure-group");
  expect([await ui.count(".failure-group"), await ui.count("main img")]).toEqual([2, 0]);
  await auditInBothThemes("workflow-failures");
  await followCount("workflows?id=charge-invoice", `${group(outage)} .stat`, billed.outage);
  await ui.page.waitForSelector(`[aria-label=Error]:has(option:checked:has-text('${outage}'))`);
  await ui.audit("runs-of-error");
  const reader = await openConsole("workflows?id=charge-invoice", tokens.reader);
  await reader.see(outage);
  expect(await reader.count(".failure-group button")).toBe(0);
});

it("shows a limit with its holders and its line", async () => {
  await ui.open("workflows?id=sync-crm");
  await ui.see("2 of 2", ".line-row:has-text('crm')");
  expect(await ui.count("[data-label='Held by'] a")).toBe(2);
  await auditInBothThemes("workflow-lines");
  await followCount("workflows?id=sync-crm", "[data-label=Holding] .stat", 2);
  await followCount("workflows?id=sync-crm", "[data-label='In line'] .stat", 3 + 35 * scale);
  await ui.audit("runs-in-line");
  await ui.open("workflows?id=onboard-customer");
  await ui.see("customer-", ".line-row:has-text('key')");
});

it("filters runs by the time of their end, by error, and by a number that is stored as a string", async () => {
  await ui.open("runs?metadata=customer%3D10001");
  await ui.see("send-mail", "tbody tr:only-child");
  await ui.open("runs?graph=charge-invoice");
  await ui.page.selectOption("[aria-label=Error]", { label: markup });
  await ui.see(markup, "tbody:not(:has-text('gateway'))");
  await ui.press("Select all matching");
  await ui.see(`${billed.tax} selected`);
  await ui.page.selectOption("[aria-label=Ended]", "1");
  await ui.see(markup, "tbody tr:only-child");
});

it("previews what a retry of a filter leaves out, and why", async () => {
  await ui.open("runs?graph=charge-invoice");
  await ui.press("Select all matching");
  await ui.see(" selected", "h2");
  await ui.press("Retry");
  await ui.see(`Retry ${billed.outage + billed.tax} runs?`, "dialog");
  await ui.see(`Left out: ${billed.none} runs`, "dialog");
  await auditInBothThemes("repair-preview");
  await ui.press("Back");
});

it("restarts one group from the beginning, with one effect after a lost response", async () => {
  const before = calls.load;
  await ui.open("workflows?id=charge-invoice");
  await ui.page.click(`${group("tax ID")} button:text-is('Restart')`);
  await ui.loseResponse("Repair");
  await ui.press(`Restart ${billed.tax} runs`);
  await ui.see("Not confirmed", "dialog");
  await ui.press(`Restart ${billed.tax} runs`);
  await ui.see("had already been restarted", ".outcomes");
  const counts = /Restarted (\d+) runs?\s*(\d+) runs? had/.exec(await ui.page.innerText(".outcomes"))!;
  expect(Number(counts[1]) + Number(counts[2])).toBe(billed.tax);
  await ui.press("Dismiss");
  await waitForBilling();
  expect(calls.load - before).toBe(billed.tax);
});

it("retries one group of a job that marks its row failed and rethrows, and leaves the other group alone", async () => {
  const before = { ...calls };
  gateway.isUp = true;
  await ui.open("workflows?id=charge-invoice");
  await ui.page.click(`${group(outage)} button:text-is('Retry')`);
  await ui.see('"charge"', ".repair-plan");
  await ui.audit("repair-group");
  await ui.press(`Retry ${billed.outage} runs`);
  await ui.see(`Retried ${billed.outage} runs`, ".outcomes");
  await waitForBilling();
  await ui.page.reload();
  await ui.see(String(billed.none + billed.outage), ".totals [data-measure=succeeded]");
  await ui.see(markup, ".failure-group:first-of-type:last-of-type");
  expect(calls).toEqual({ load: before.load, charged: before.charged + billed.outage });
});

it("cancels a backlog, and says why it leaves out the runs that have ended", async () => {
  const count = 3 + 35 * scale;
  await ui.open("runs?graph=sync-crm&status=queued,succeeded");
  await ui.press("Select all matching", "Cancel");
  await ui.see("already ended", ".repair-plan:has-text('Left out')");
  await ui.press(`Cancel ${count} runs`);
  await ui.see(`Cancelled ${count} runs`, ".outcomes");
  expect((await app.runs.list({ graph: "sync-crm", statuses: ["queued"] })).runs).toEqual([]);
});
