/** The repair dialog leaves out what could do harm, offers the choices that it needs, and reports what the server has done. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { applyRepairs, createApp, previewRepairs } from "../../../adapters/app/mod.ts";
import { type Workflow, workflow } from "../../../src/mod.ts";
import { expectWarnings } from "../../support/warnings.ts";
import type { ConsolePage } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed");

let isDown = true;
const send = (id: string) => (isDown ? Promise.reject(new Error(`No mailbox ${id}`)) : id);
const mail = workflow("mail", (id: string, ctx) => ctx.task("send", () => send(id)));
const letter = workflow("letter", (id: string, ctx) => ctx.task("send", () => send(id)));
const campaign = workflow("campaign", (id: string, ctx) => ctx.runChild(letter, id));
const pay = workflow("pay", (_: string, ctx) =>
  ctx.task({ name: "transfer", retryPolicy: { maxAttempts: 1 }, timeout: 50 }, () =>
    isDown ? new Promise((resolve) => ctx.signal.addEventListener("abort", resolve)) : "sent",
  ),
);
const pager: Workflow<number, void> = workflow("pager", async (page: number, ctx) => {
  await ctx.waitForSignal("next");
  await ctx.submit(pager, page + 1, { runId: `page-${page + 1}` });
});
const app = createApp({ graphs: { mail, letter, campaign, pay, pager }, store: "memory:" });
const stack = new AsyncDisposableStack();
let ui: ConsolePage;

beforeAll(async () => {
  ui = await (await serveConsole(app, stack))("schedules", tokens.operator);
});
afterAll(() => stack.disposeAsync());
afterEach(async () => {
  expect(ui.errors.splice(0)).toEqual([]);
  await ui.page.reload();
});

async function fail(graph: string, ...runIds: string[]): Promise<void> {
  isDown = true;
  for (const runId of runIds) await app.runs.wait((await app.runs.submit({ graph, runId, input: runId })).runId);
  isDown = false;
}

it("shows how a group's errors differ, and counts only the runs that it has restarted itself", async () => {
  await fail("mail", "m1", "m2", "m3", "m4");
  await ui.open("workflows?id=mail");
  await ui.page.click(".failure-group button:text-is('Restart')");
  await ui.see("No mailbox m1", ".repair-plan:has-text('The errors differ')");
  const colleagues = await previewRepairs(app.runs, { action: "restart", where: { threadId: "m1" } });
  await applyRepairs(app.runs, colleagues);
  await app.runs.retry("m2");
  await ui.press("Restart 4 runs");
  for (const text of ["Restarted 2 runs", "1 run had already been restarted", "1 run had ended or changed"])
    await ui.see(text, ".outcomes");
});

it("cancels the successor of a run that has ended since a filter selected it", async () => {
  await app.runs.submit({ graph: "pager", runId: "page-1", input: 1 });
  await ui.open("runs?graph=pager");
  await ui.press("Select all matching");
  await ui.see("1 selected");
  await app.graphs.pager.run("page-1").signal("next");
  await app.runs.wait("page-1");
  await ui.press("Cancel", "Cancel their successors");
  expect((await app.runs.wait("page-2")).run.status).toBe("cancelled");
});

it("starts a task with one attempt again only if the operator asks for that", async () => {
  await fail("pay", "p");
  await ui.open("runs?id=p");
  await ui.press("Retry");
  await ui.see('"transfer" allows one attempt', ".repair-plan:has-text('Left out')");
  await ui.page.click("[name=repeatUnknown]");
  await ui.see("a second time", ".repair-plan:has-text('What will happen')");
  await ui.press("Retry 1 run");
  await ui.see("Succeeded", "header .badge");
});

it("says that a child's parent stays failed, and offers to retry it", async () => {
  await fail("campaign", "c");
  const [child] = (await app.runs.listChildren({ runId: "c" })).children;
  await ui.open(`runs?id=${encodeURIComponent(child!.runId)}`);
  await ui.press("Retry");
  await ui.see("Its parent has failed too", ".repair-plan");
  await ui.page.click("[name=parents]");
  await ui.see("Its parent is repaired too", ".repair-plan");
  await ui.press("Retry 1 run");
  await ui.see("Retried 1 run", ".outcomes");
  expect((await app.runs.wait("c")).run.status).toBe("succeeded");
});
