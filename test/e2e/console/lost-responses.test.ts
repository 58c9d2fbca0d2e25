/** Each action of the console has one effect when it is repeated after a lost response, and its outcome stays on screen. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { createApp } from "../../../adapters/app/mod.ts";
import { dataApiOf } from "../../../adapters/cluster/mod.ts";
import { Agent, Annotation, START, StateGraph, tool, workflow } from "../../../src/mod.ts";
import type { Json } from "../../../src/run/request/json-types.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { expectWarnings } from "../../support/warnings.ts";
import type { ConsolePage } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Run failed");

const effects: string[] = [];
const account = workflow("account", async (isAsleep: boolean, ctx) => {
  if (isAsleep) await ctx.sleep(3_600_000);
  for (;;) {
    const cents = await ctx.waitForSignal("paid");
    if (cents === 0) return;
    await ctx.task("credit", () => void effects.push(`credit ${cents}`));
  }
});
const payout = workflow("payout", async (_input, ctx) => {
  for (const name of ["checked", "release"]) {
    await ctx.waitForSignal(name);
    await ctx.task({ name: "note", id: name }, () => void effects.push(name));
  }
});
const batch = workflow("batch", async (_input, ctx) => {
  for (const id of ["first", "second"]) {
    await ctx.interrupt("Pay the next one?", { id });
    await ctx.task({ name: "pay", id }, () => void effects.push(id));
  }
});
const report = workflow({ name: "report", schedule: { cron: "0 3 29 2 *" } }, () => "done");
const charge = workflow("charge", (_input, ctx) =>
  ctx.task("charge", () => {
    effects.push("charge");
    throw new Error("The bank is closed");
  }),
);
const notes = new StateGraph({
  lines: Annotation<string[]>({ reducer: (lines, added) => [...lines, ...added], default: () => [] }),
})
  .addNode("draft", () => ({ lines: ["draft"] }))
  .addNode("send", () => ({ lines: ["send"] }))
  .addEdge(START, "draft")
  .addEdge("draft", "send")
  .compile({ name: "notes", interruptBefore: ["draft", "send"] });
const refund = tool({
  name: "refund",
  description: "Refunds an order",
  input: z.object({}),
  approval: true,
  execute: () => effects.push("refund"),
});
const support = Agent.builder("support")
  .llm(scriptedModel([[toolCall("refund", {})], "That is settled."]))
  .tools([refund])
  .build();
const app = createApp({ graphs: { account, payout, batch, report, charge, notes, support }, store: "memory:" });
const stack = new AsyncDisposableStack();
let ui: ConsolePage;

beforeAll(async () => {
  ui = await (await serveConsole(app, stack))("schedules", tokens.operator);
});
afterAll(() => stack.disposeAsync());
afterEach(async () => {
  expect(ui.errors.splice(0)).toEqual([]);
  effects.length = 0;
  // A test may end before the response to its last action arrives. The reloaded page would then cover buttons with a notice about it.
  await ui.page.evaluate(
    "for (const key of Object.keys(sessionStorage)) if (key.includes('unconfirmed')) sessionStorage.removeItem(key)",
  );
  await ui.page.reload();
});

async function pause(graph: string, runId: string, input: Json): Promise<void> {
  await app.runs.submit({ graph, runId, input, context: { user: "mia" } });
  await app.runs.wait(runId, { until: "pause" });
}

/** Presses a button whose call reaches the server, while its response does not reach the page. */
async function pressUnconfirmed(button: string, method: string): Promise<void> {
  await ui.loseResponse(method);
  await ui.press(button);
  await ui.see("Not confirmed", ".notice");
}

async function deleteTwice(button: string, method: string): Promise<void> {
  await ui.press("Delete");
  await pressUnconfirmed(button, method);
  await ui.press(button);
  await closed();
}

const closed = () => ui.page.waitForSelector("body:not(:has(dialog))");
const say = (content: string) => ({ messages: [{ role: "user", content }] });

it.each([
  ["waits for it", "Resume", false],
  ["does not wait for it yet", "Signal", true],
])("credits one payment for a signal to a run that %s", async (_state, method, isAsleep) => {
  await pause("account", method, isAsleep);
  await ui.open(`runs?id=${method}`);
  await ui.press("Signal");
  await ui.fill({ name: "paid" });
  await ui.page.fill("dialog [name=payload]", "500");
  await pressUnconfirmed("Send signal", method);
  if (isAsleep) {
    const [sleep] = (await app.runs.getState({ threadId: method })).interrupts;
    await app.runs.resume({ threadId: method, answer: { [sleep!.id]: true } });
  }
  await expect.poll(() => effects, { timeout: 30_000 }).toEqual(["credit 500"]);
  await expect.poll(() => app.runs.get(method), { timeout: 30_000 }).toMatchObject({ waiting: { signal: "paid" } });
  await ui.press("Send signal");
  await closed();
  await dataApiOf(app.runs).signal({ threadId: method, name: "paid", payload: 0 });
  await expect.poll(() => app.runs.get(method), { timeout: 30_000 }).toMatchObject({ status: "succeeded" });
  expect(effects).toEqual(["credit 500"]);
});

it("keeps the name in the Signal dialog when the run moves on to its next signal", async () => {
  await pause("payout", "payout", null);
  await ui.open("runs?id=payout");
  await ui.press("Signal");
  const readName = () => ui.page.evaluate("document.querySelector('dialog [name=name]').value");
  await expect.poll(readName, { timeout: 30_000 }).toBe("checked");
  await pressUnconfirmed("Send signal", "Resume");
  await ui.see("Waiting for the signal release", "h2");
  // Another lost response makes the dialog fetch the run's state again, which now has the next signal.
  await pressUnconfirmed("Send signal", "Resume");
  await ui.page.waitForSelector("dialog button[type=submit]:enabled");
  expect(await readName()).toBe("checked");
  await ui.press("Send signal");
  await closed();
  expect(await app.runs.get("payout")).toMatchObject({ waiting: { signal: "release" } });
  expect(effects).toEqual(["checked"]);
});

it.each([
  ["the same page", false],
  ["a reloaded page", true],
])("credits one payment if the page's signal form is sent again from %s", async (_page, reloads) => {
  const runId = `form-${reloads}`;
  const send = async () => {
    await ui.page.waitForSelector(".answer-form button[type=submit]:enabled");
    await ui.fill({ json: "500" });
    await ui.press("Send signal");
  };
  await pause("account", runId, false);
  await ui.open(`runs?id=${runId}`);
  await ui.loseResponse("Resume");
  await send();
  await ui.see("is not confirmed", ".outcomes");
  await ui.page.waitForSelector(".answer-form:has([name=json]:placeholder-shown)");
  if (reloads) {
    await ui.page.reload();
    await ui.see("Not confirmed: Send the signal paid", ".outcomes");
  }
  await send();
  await ui.see("Confirmed: Send the signal paid", ".outcomes .info");
  expect(effects).toEqual(["credit 500"]);
  await send();
  await expect.poll(() => effects, { timeout: 30_000 }).toEqual(["credit 500", "credit 500"]);
});

it("does not take a repeated answer for one to the next, equal question", async () => {
  await pause("batch", "batch", null);
  await ui.open("runs?id=batch");
  await ui.loseResponse("Resume");
  await ui.press("Yes");
  await ui.see("is not confirmed", ".outcomes");
  await expect.poll(() => effects, { timeout: 30_000 }).toEqual(["first"]);
  await app.runs.wait("batch", { until: "pause" });
  await ui.page.reload();
  await ui.press("Yes");
  await ui.see("Confirmed: Answer a question", ".outcomes .info");
  expect(effects).toEqual(["first"]);
});

it("starts one run if the playground is reloaded, and stores neither its input nor its context", async () => {
  const start = async () => {
    await ui.fill({ input: '"private-input"' });
    await ui.page.click("summary:text('Context, user and residency')");
    await ui.fill({ context: '{ "apiKey": "private-key" }' });
    await ui.press("Start run");
  };
  await ui.open("playground?graph=charge");
  await ui.loseResponse("Submit");
  await start();
  await ui.see("Not confirmed", ".notice");
  expect(await ui.page.evaluate("JSON.stringify(sessionStorage)")).not.toContain("private-");
  await ui.page.reload();
  await start();
  await ui.see("The bank is closed");
  expect(effects).toEqual(["charge"]);
});

it("starts one run for Run now, also from a dialog that was opened again, and another after that is confirmed", async () => {
  const count = async () => (await app.runs.list({ graph: "report" })).runs.length;
  await ui.open("schedules");
  await ui.press("Run now");
  await pressUnconfirmed("Start run", "RunSchedule");
  await ui.press("Back", "Run now", "Start run");
  await ui.see("Succeeded", "header .badge");
  expect(await count()).toBe(1);
  await ui.open("schedules");
  await ui.press("Run now", "Start run");
  await ui.see("Succeeded", "header .badge");
  expect(await count()).toBe(2);
});

it.each([
  ["Retry", "Retry 1 run", "Repair"],
  ["Restart", "Restart 1 run", "Repair"],
  ["Retry from this task", "Retry from charge", "RetryFrom"],
])("does not repeat a %s of a run that has failed again", async (button, confirm, method) => {
  const runId = button.replaceAll(" ", "-");
  await pause("charge", runId, null);
  await ui.open(`runs?id=${runId}`);
  await ui.press(button);
  await ui.page.waitForSelector("dialog:has(.repair-plan, [name=confirm])");
  await pressUnconfirmed(confirm, method);
  await app.runs.wait(runId);
  await ui.press(confirm);
  await closed();
  await app.runs.wait(runId);
  expect(effects).toEqual(["charge", "charge"]);
});

it.each([
  ["Retry", "Retry 1 run", "Repair"],
  ["Retry from this task", "Retry from charge", "RetryFrom"],
])("does not repeat a %s after a reload", async (button, confirm, method) => {
  const runId = `reloaded-${button.replaceAll(" ", "-")}`;
  const preview = async () => {
    await ui.press(button);
    await ui.page.waitForSelector("dialog:has(.repair-plan, [name=confirm])");
  };
  await pause("charge", runId, null);
  await ui.open(`runs?id=${runId}`);
  await preview();
  await pressUnconfirmed(confirm, method);
  await app.runs.wait(runId);
  await ui.page.reload();
  await preview();
  await ui.press(confirm);
  await closed();
  await app.runs.wait(runId);
  expect(effects).toEqual(["charge", "charge"]);
});

it("passes one breakpoint, applies one edit, and makes and deletes one fork", async () => {
  await pause("notes", "notes", { lines: [] });
  await ui.open("threads?id=notes");
  await ui.press("Continue");
  await pressUnconfirmed("Start run", "Resume");
  await ui.see("Stopped before send");
  await ui.press("Start run");
  await closed();

  await ui.press("Edit state");
  await ui.fill({ values: '{ "lines": ["edit"] }' });
  await pressUnconfirmed("Save checkpoint", "UpdateState");
  await ui.press("Save checkpoint");
  await closed();
  expect((await app.runs.getState({ threadId: "notes" })).values).toEqual({ lines: ["draft", "edit"] });

  const before = await app.runs.threads();
  await ui.press("Fork");
  await pressUnconfirmed("Create fork", "Fork");
  await ui.press("Create fork");
  await closed();
  expect(await app.runs.threads()).toHaveLength(before.length + 1);

  await ui.see("Thread ", "h1:not(:text-is('Thread notes'))");
  await deleteTwice("Delete thread", "DeleteThread");
  expect(await app.runs.threads()).toEqual(before);
});

it("starts one run in the playground", async () => {
  await ui.open("playground?graph=charge");
  await pressUnconfirmed("Start run", "Submit");
  await ui.press("Start run");
  await ui.see("The bank is closed");
  expect(effects).toEqual(["charge"]);
});

it("creates and deletes a schedule and a memory item, without a conflict with its own first request", async () => {
  await ui.open("schedules");
  await ui.press("New schedule");
  await ui.fill({ scheduleId: "leap", cron: "0 3 29 2 *" });
  await pressUnconfirmed("Create", "PutSchedule");
  await ui.press("Create");
  await closed();
  await deleteTwice("Delete schedule", "DeleteSchedule");
  await ui.open("memory");
  await ui.press("New item");
  await ui.fill({ labels: "policies", key: "window", value: '{ "days": 30, "approver": "mia" }' });
  await pressUnconfirmed("Create", "PutItem");
  await ui.press("Create");
  await closed();
  await ui.see("days: 30");
  await deleteTwice("Delete item", "DeleteItem");
});

it.each(["inbox?thread=", "runs?id=", "threads?id="])(
  "keeps saying at %s that an approval lost to the customer's new message",
  async (route) => {
    const threadId = route.slice(0, 4);
    await pause("support", threadId, say("Refund me"));
    await ui.open(route + threadId);
    const release = await ui.holdRequest("Resume");
    await ui.press("Approve");
    await app.runs.wait((await app.runs.submit({ graph: "support", threadId, input: say("Never mind") })).runId);
    await release();
    await ui.page.waitForSelector("main:not(:has(h2:text('Approve refund?'):visible))");
    await ui.see("Newer input had gone to the thread", ".outcomes:has-text('was not applied')");
    await ui.open("schedules");
    await ui.see("was not applied", ".outcomes");
    expect(effects).toEqual([]);
  },
);

it("reports the failure of an action whose dialog has been closed", async () => {
  await pause("account", "left", false);
  await ui.open("threads?id=left");
  await ui.press("Edit state");
  await ui.fill({ values: '{ "unknown": 1 }' });
  const release = await ui.holdRequest("UpdateState");
  await ui.press("Save checkpoint", "Back");
  await closed();
  await release();
  await ui.see("Failed: Edit state", ".outcomes");
});
