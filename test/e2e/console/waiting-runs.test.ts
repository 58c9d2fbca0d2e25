/** The console says what a run waits for and who has asked, in the browser's time zone. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import type { Json } from "../../../src/run/request/json-types.ts";
import { expectWarnings } from "../../support/warnings.ts";
import type { ConsolePage } from "./console-page.ts";
import { serveConsole, tokens } from "./served-console.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Attempt failed; retrying");

const key = ({ account }: { account: string }) => account;
const index = workflow({ name: "index", key, debounceMs: 3_600_000 }, () => "done");
const sync = workflow({ name: "sync", key }, (_input, ctx) => ctx.waitForSignal("done"));
const push = workflow({ name: "push", concurrency: { name: "crm", limit: 1, key } }, (_input, ctx) =>
  ctx.waitForSignal("done"),
);
const nap = workflow("nap", (_input, ctx) => ctx.sleep(new Date("2099-03-04T20:00:00Z")));
const ask = workflow("ask", (_input, ctx) => ctx.interrupt("Ship?"));
const poll = workflow("poll", (_input, ctx) =>
  ctx.task({ name: "statement", retryPolicy: { maxAttempts: 3, initialInterval: 3_600_000, pause: true } }, () =>
    Promise.reject(new Error("The bank is closed")),
  ),
);
const review = workflow("review", async (_input, ctx) => {
  await ctx.waitForSignal("ready");
  return ctx.interrupt("Any remarks?");
});
const app = createApp({ graphs: { index, sync, push, nap, ask, poll, review }, store: "memory:" });
const stack = new AsyncDisposableStack();
let openConsole: Awaited<ReturnType<typeof serveConsole>>;
let ui: ConsolePage;

beforeAll(async () => {
  openConsole = await serveConsole(app, stack);
  ui = await openConsole("schedules", tokens.operator);
});
afterAll(() => stack.disposeAsync());
afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

async function pause(graph: string, runId: string, input: Json = null): Promise<void> {
  await app.runs.submit({ graph, runId, input, context: { user: "mia" } });
  await app.runs.wait(runId, { until: "pause" });
}

const fact = (label: string) => `.notice dt:text-is('${label}') + dd`;

it("says that a run is debounced, with its key, time and input", async () => {
  await app.runs.submit({ graph: "index", runId: "debounced", input: { account: "acme", page: "<b>pricing</b>" } });
  await ui.open("runs?id=debounced");
  await ui.see("Debounced until", ".notice");
  await ui.see('"acme" of index', fact("Key"));
  await ui.see(" min", fact("Until"));
  await ui.see("<b>pricing</b>", fact("Input"));
  await ui.audit("debounced");
  await ui.open("runs?graph=index");
  await ui.see('the key "acme" of index', "tbody:has-text('Debounced until')");
});

it.each([
  ["sync", "Key", '"acme" of sync'],
  ["push", "Limit", 'crm for "acme", 1 at a time'],
])("gives a run of %s its place, the run ahead and the holder", async (graph, label, text) => {
  const input = { account: "acme" };
  await pause(graph, `${graph}-1`, input);
  await app.runs.submit({ graph, runId: `${graph}-2`, input });
  const { threadId } = await app.runs.submit({ graph, runId: `${graph}-3`, input });
  for (const route of [`threads?id=${encodeURIComponent(threadId)}`, `runs?id=${graph}-3`]) {
    await ui.open(route);
    await ui.see(text, fact(label));
    await ui.see("2", fact("Place"));
    await ui.see(`${graph}-2`, fact("Run ahead"));
    await ui.see(`${graph}-1 Waiting for a signal`, fact("Held by"));
    await ui.see("acme", fact("Input"));
  }
  if (graph === "push") await ui.audit("waiting-for-limit");
  await ui.open(`runs?graph=${graph}`);
  await ui.see(`Place 2 for the ${label.toLowerCase()}`, `tr:has-text('${graph}-3')`);
});

it("keeps the last error of a run that was cancelled in a paused retry", async () => {
  await pause("poll", "poll");
  await ui.open("runs?id=poll");
  await ui.press("Cancel", "Cancel 1 run");
  await ui.see("The bank is closed", ".notice:has-text('statement was waiting to retry')");
  await ui.see("The bank is closed", ".waterfall-row:has-text('Stopped')");
});

it("gives the end of a sleep in local time", async () => {
  await pause("nap", "nap");
  await ui.open("runs?graph=nap");
  await ui.see("until Mar 5, 2099, 5:00:00", "tbody");
  await ui.open("runs?id=nap");
  await ui.see("Sleeping until 5 March 2099, 05:00", "header .badge");
  expect(await ui.page.innerText("main")).not.toContain("2099-03");
});

it("names the requesting user in the Inbox", async () => {
  await pause("ask", "ask");
  await ui.open("inbox");
  await ui.see("mia", ".inbox-list");
  await ui.see("Requested by mia");
});

it("keeps an answer that is typed before the page has seen the run wake", async () => {
  await pause("review", "review");
  await ui.open("runs?id=review");
  await ui.see("Send signal", ".answer-form");
  const held = Promise.withResolvers<void>();
  await ui.page.route("**/Get", (route) => held.promise.then(() => route.continue()));
  await app.runs.signal({ threadId: (await app.runs.get("review")).threadId, name: "ready" });
  await ui.see("Any remarks?", ".question");
  await ui.see("Waiting for the signal ready", "header .badge");
  await ui.page.selectOption(".answer-mode select", "Text");
  await ui.page.fill(".answer-form input", "Looks");
  const reloaded = ui.page.waitForResponse("**/GetState");
  held.resolve();
  await ui.see("Waiting for an answer", "header .badge");
  await reloaded;
  await ui.page.waitForSelector(".answer-form [type=submit]:enabled");
  await ui.page.keyboard.type(" good");
  expect(await ui.page.inputValue(".answer-form input")).toBe("Looks good");
  await ui.page.unroute("**/Get");
});

it("refuses a token that cannot be sent at sign-in, and then takes a good one", async () => {
  const visitor = await openConsole("schedules");
  await visitor.fill({ token: "abc…" });
  await visitor.press("Sign in");
  await visitor.see("Character 4 of the token cannot be sent", ".sign-in [role=alert]");
  await visitor.signIn(tokens.reader);
});
