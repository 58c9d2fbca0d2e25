/** No page claims what did not happen: two users act on the same runs in Chromium, through a server that has no graph code. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { ClusterConfig, Coordinator, dataApiOf, type RunsApi, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { Agent, Annotation, MemorySaver, START, StateGraph, tool, workflow } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { openBrowser } from "../../support/browser.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { ConsolePage, desktop } from "./console-page.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Discarded a signal");

const messages = [{ role: "user", content: "Refund me" }];
const refunded: string[] = [];
const slowBank = Promise.withResolvers<void>();
const slowTransfer = Promise.withResolvers<void>();
const refund = tool({
  name: "refund",
  description: "Refunds an order",
  input: z.object({ order: z.string() }),
  approval: true,
  async execute({ order }) {
    refunded.push(order);
    if (order === "slow") await slowBank.promise;
    return "done";
  },
});
const refunder = (name: string, ...orders: string[]) =>
  Agent.builder(name)
    .llm(scriptedModel([orders.map((order) => toolCall("refund", { order })), "That is settled."]))
    .tools([refund])
    .build();
const order = workflow(
  {
    name: "order",
    signals: { paid: z.object({ cents: z.number().refine((n) => n % 100 === 0, "must be whole euros") }) },
  },
  (_input, ctx) => ctx.waitForSignal("paid"),
);
const review = workflow("review", (_input, ctx) =>
  ctx.interrupt("Which account?", {
    schema: z.object({ iban: z.string().refine((text) => text.startsWith("DE"), "must be German") }),
  }),
);
const hurried = workflow("hurried", (_input, ctx) =>
  ctx.interrupt("Ship?", { timeoutMs: 3_600_000, onTimeout: false }),
);
const nap = workflow("nap", (_input, ctx) => ctx.sleep(3_600_000));
const sync = workflow({ name: "sync", concurrency: 1 }, (_input, ctx) => ctx.waitForSignal("done"));
const reindex = workflow({ name: "reindex", key: () => "home" }, (_input, ctx) => ctx.sleep(3_600_000));
const payout = workflow("payout", (_input, ctx) => {
  const isApproved = ctx.interrupt("Pay out?");
  return ctx.task("transfer", () => (isApproved === true ? slowTransfer.promise : undefined));
});
const manager = workflow("manager", ({ child }: { child: string }, ctx) => ctx.runChild(child, { messages }));
const stepwise = new StateGraph({ done: Annotation<string>() })
  .addNode("pack", () => ({ done: "pack" }))
  .addNode("ship", () => ({ done: "ship" }))
  .addEdge(START, "pack")
  .addEdge("pack", "ship")
  .compile({ name: "stepwise", interruptBefore: ["pack", "ship"] });
const agents = [refunder("one", "quick"), refunder("slow", "slow"), refunder("three", "A", "B", "C")];

const tokenOf = (subject: string) => `${subject}-0123456789abcdef`;
const access = tokenAccess([
  ...["alice", "bob"].map((subject) => ({ subject, token: tokenOf(subject), actions: ["read", "run"] as const })),
  { subject: "auditor", token: tokenOf("auditor"), actions: ["read"] },
]);
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

let runs: RunsApi;
let alice: ConsolePage;
let bob: ConsolePage;
let signIn: (subject: string) => Promise<ConsolePage>;

beforeAll(async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  const [listen, saver] = ["127.0.0.1:0", new MemorySaver()];
  const graphs = [...agents, order, review, hurried, nap, sync, stepwise, reindex, payout, manager];
  const worker = closing(await serveWorker({ listen, store: saver, graphs, drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, heartbeatTimeoutMs: 600_000 });
  const coordinator = closing(
    new Coordinator({ config, saver, workflowKeys: new Map([["reindex", reindex.plan.key]]) }),
  );
  const server = closing(await serveRuns({ listen, coordinator, access, console: true }));
  runs = coordinator.runs;
  const browser = closing(await openBrowser());
  signIn = async (subject) => {
    const url = `http://${formatAddress(server.address)}/console`;
    const ui = new ConsolePage(await browser.newPage({ viewport: desktop }), url);
    await ui.open("memory");
    await ui.signIn(tokenOf(subject));
    return ui;
  };
  [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
});
afterAll(() => stack.disposeAsync());
afterEach(() => expect([alice, bob].flatMap(({ errors }) => errors.splice(0))).toEqual([]));

/** Starts a run on a thread with the same ID, and returns once it has paused. */
async function pause(graph: string, runId: string): Promise<void> {
  await runs.submit({ graph, runId, input: { messages } });
  await runs.wait(runId, { until: "pause" });
}

const readField = (ui: ConsolePage, selector: string) =>
  ui.page.evaluate<string>(`document.querySelector(${JSON.stringify(selector)}).value`);
const internalId = /resume\.|\|\w+!/;

it("refuses an invalid signal with its field, keeps the form, and takes a second user's valid one", async () => {
  await pause("order", "order");
  await Promise.all([alice.open("runs?id=order"), bob.open("threads?id=order")]);
  await alice.page.fill("label:has-text('cents') input", "150");
  await alice.press("Send signal");
  await alice.see("cents: must be whole euros", "[role=alert]:has-text('Refused')");
  expect(await readField(alice, ".answer-form input")).toBe("150");
  expect(await alice.page.innerText("main")).not.toMatch(/Received the signal/);
  expect(await alice.page.innerText("main")).not.toMatch(internalId);
  await alice.audit("signal-refused");

  await alice.press("Signal");
  await alice.page.waitForSelector("[name=name][value=paid]");
  await alice.fill({ payload: '{ "cents": "many" }' });
  await alice.press("Send signal");
  await alice.see("cents: Invalid input", "dialog");
  await alice.fill({ name: "payed" });
  await alice.press("Send signal");
  await alice.see('has no signal "payed"', "dialog");

  await bob.page.fill("label:has-text('cents') input", "200");
  await bob.press("Send signal");
  await alice.see('{"cents":200} by bob', ".waterfall-row:has-text('Received the signal paid')");
  await alice.fill({ name: "paid" });
  await alice.press("Send signal");
  await alice.see("The run has ended", "dialog");
  await alice.press("Back");
  await alice.page.waitForSelector("header:not(:has(button:text-is('Signal')))");
});

it("says that an action without a response may have taken effect", async () => {
  await pause("one", "offline");
  await alice.open("runs?id=offline");
  await alice.see("Approve refund?");
  await alice.loseResponse("Resume");
  await alice.press("Approve");
  await alice.see("may or may not have been applied", ".outcomes");
  await alice.press("Dismiss");
});

it("says that a signal from a program was discarded", async () => {
  await pause("order", "webhook");
  await dataApiOf(runs).signal({ threadId: "webhook", name: "paid", payload: { cents: 1 } });
  await alice.open("runs?id=webhook");
  await alice.see("Discarded the signal paid, which did not match its schema", ".waterfall-row");
});

it("says only that a signal is stored until the run waits for it", async () => {
  await pause("nap", "early");
  await alice.open("runs?id=early");
  await alice.press("Signal");
  await alice.fill({ name: "paid", payload: "1" });
  await alice.press("Send signal");
  await alice.see("whether it was received", ".outcomes:has-text('The signal paid is stored')");
  await alice.press("Dismiss");
});

/** Returns the ID of the child, once its parent repeats its question. */
async function pauseWithChild(child: string, runId: string): Promise<string> {
  await runs.submit({ graph: "manager", runId, input: { child } });
  await runs.wait(runId, { until: "pause" });
  return (await dataApiOf(runs).listChildren({ runId })).children[0]!.runId;
}

it("refuses an answer at a parent while its child acts on another", async () => {
  const childId = await pauseWithChild("payout", "at-child");
  await Promise.all([alice.open(`runs?id=${childId}`), bob.open("runs?id=at-child")]);
  await bob.see("Pay out?", ".question");
  await alice.press("Yes");
  await alice.see("transfer", ".waterfall-row");
  await bob.press("No");
  await bob.see("already had an answer", ".outcomes:has-text('was not applied')");
  expect(await bob.page.innerText(".outcomes")).not.toMatch(internalId);
  await bob.press("Dismiss");
  slowTransfer.resolve();
  await bob.see("Succeeded", ".badge");
});

it("says who answered at the parent when an answer at its child comes too late", async () => {
  const childId = await pauseWithChild("one", "at-parent");
  await Promise.all([alice.open("runs?id=at-parent"), bob.open(`runs?id=${childId}`)]);
  await bob.press("Reject");
  await alice.press("Approve");
  await alice.see("Succeeded", "header .badge");
  await bob.press("Reject call");
  await bob.see("alice approved it", "dialog");
  await bob.press("Back", "Dismiss");
});

it("names the field of an answer that a child rejects", async () => {
  await pauseWithChild("review", "relayed");
  await alice.open("runs?id=relayed");
  await alice.page.fill("label:has-text('iban') input", "FR76");
  await alice.press("Resume");
  await alice.see("iban: must be German", "[role=alert]");
});

it("keeps a refused answer's form in the Inbox, and a refused edit's dialog", async () => {
  await Promise.all([pause("review", "review"), pause("one", "edit")]);
  await alice.open("inbox?thread=review");
  await alice.page.fill("label:has-text('iban') input", "FR76");
  await alice.press("Resume");
  await alice.see("iban: must be German", "[role=alert]");
  expect(await readField(alice, ".answer-form input")).toBe("FR76");
  expect(await alice.page.innerText("main")).not.toMatch(internalId);
  await alice.audit("answer-refused");

  await alice.open("inbox?thread=edit");
  await alice.press("Edit");
  await alice.fill({ input: '{ "order": 7 }' });
  await alice.press("Approve with changes");
  await alice.see("input.order: Invalid input", "dialog");
  expect(await alice.page.innerText("dialog")).not.toMatch(internalId);
  expect(await readField(alice, "[name=input]")).toBe('{ "order": 7 }');
  await alice.press("Back");
});

it("says who approved when a rejection comes too late, until that is dismissed", async () => {
  await pause("one", "late");
  await Promise.all([alice.open("runs?id=late"), bob.open("inbox?thread=late")]);
  await bob.press("Reject");
  await alice.press("Approve");
  await alice.see("That is settled.", ".run-output");
  await bob.press("Reject call");
  await bob.see("alice approved it", "dialog");
  await bob.press("Back");
  await bob.open("threads?id=late");
  await bob.see("late", "dt:text('Last run') + dd");
  await bob.see("alice approved it", ".outcomes");
  await bob.audit("answer-lost");
  await bob.press("Dismiss");
  expect(await bob.count(".outcomes .notice")).toBe(0);
});

it("does not take an edit for applied while the approved tool is still running", async () => {
  await pause("slow", "slow");
  await Promise.all([alice.open("runs?id=slow"), bob.open("threads?id=slow")]);
  await bob.press("Edit");
  await alice.press("Approve");
  await expect.poll(() => refunded).toContain("slow");
  await bob.fill({ input: '{ "order": "other" }' });
  await bob.press("Approve with changes");
  await bob.see("alice approved it", "dialog");
  slowBank.resolve();
  await bob.press("Back", "Dismiss");
  expect(refunded).not.toContain("other");
});

it("does not take an answer for applied after its question has timed out", async () => {
  await pause("hurried", "hurried");
  await alice.open("runs?id=hurried");
  await alice.see("Ship?", ".question");
  using _clock = vi.spyOn(systemPorts.clock, "wallMs").mockImplementation(() => Date.now() + 7_200_000);
  await alice.press("Yes");
  await alice.see("timed out", ".outcomes:has-text('was not applied')");
  expect(await alice.page.innerText(".outcomes")).not.toMatch(internalId);
  await alice.press("Dismiss");
});

it("answers one call for a double click, and keeps a dialog open through another user's answer", async () => {
  await pause("three", "three");
  await Promise.all([alice.open("threads?id=three"), bob.open("runs?id=three")]);
  await bob.page.click(`.card:has(h2:text('Approve refund?')):has-text('"C"') >> text=Reject`);
  await bob.fill({ reason: "Too late" });
  await alice.page.waitForSelector("button:text-is('Approve'):enabled");
  // The second click lands as soon as the next call's button has taken the place of the first.
  await alice.page.evaluate(`new Promise((resolve) => {
    const findButtons = () => [...document.querySelectorAll("button")].filter(({ textContent }) => textContent === "Approve");
    findButtons()[0].click();
    new MutationObserver((_records, observer) => {
      if (findButtons().length !== 2) return;
      findButtons()[0].click();
      resolve(observer.disconnect());
    }).observe(document.body, { childList: true, subtree: true });
  })`);
  await expect.poll(() => bob.count("main button.primary")).toBe(2);
  expect(await readField(bob, "[name=reason]")).toBe("Too late");
  await bob.press("Reject call");
  await bob.page.waitForSelector("body:not(:has(dialog))");
  expect((await runs.getState({ threadId: "three" })).interrupts).toMatchObject([{ value: { input: { order: "B" } } }]);
});

it("passes one breakpoint when two users continue from it", async () => {
  await runs.wait((await runs.submit({ graph: "stepwise", runId: "stepwise" })).runId);
  await Promise.all([alice.open("threads?id=stepwise"), bob.open("threads?id=stepwise")]);
  await bob.press("Continue");
  await alice.press("Continue", "Start run");
  await alice.see("Stopped before ship");
  await bob.press("Start run");
  await bob.see("already continued", "dialog");
  await bob.press("Back");
  expect((await runs.getState({ threadId: "stepwise" })).next).toEqual(["ship"]);
});

it("refuses a fork to an existing thread and an invalid state edit, and changes nothing", async () => {
  await Promise.all([pause("review", "source"), pause("nap", "target")]);
  const read = () =>
    Promise.all([dataApiOf(runs).getThread({ threadId: "target" }), runs.list({ threadId: "target" })]);
  const before = await read();
  await alice.open("threads?id=source");
  await alice.press("Fork");
  await alice.fill({ newThreadId: "target" });
  await alice.press("Create fork");
  await alice.see("Thread target already exists", "dialog");
  await alice.press("Back");
  await alice.press("Edit state");
  await alice.fill({ values: '{ "unknown": 1 }' });
  await alice.press("Save checkpoint");
  await alice.see('wrote "unknown", which is not a state channel', "dialog");
  await alice.press("Back");
  await expect(runs.fork({ threadId: "source", newThreadId: "target" })).rejects.toMatchObject({
    code: "FailedPrecondition",
  });
  expect(await read()).toEqual(before);
  expect(await dataApiOf(runs).getThread({ threadId: "source" })).toMatchObject({ lastRunId: "source" });
});

it("does not report the cancellation of a run that has ended meanwhile", async () => {
  await pause("nap", "woken");
  await Promise.all([alice.open("runs?id=woken"), bob.open("runs?id=woken")]);
  await alice.see("Sleeping until");
  await alice.press("Cancel");
  await alice.see("Cancel 1 run?", "dialog");
  await bob.press("Wake now");
  await bob.see("Succeeded", ".badge");
  await alice.press("Cancel 1 run");
  await alice.see("Cancelled 0 runs", ".outcomes:has-text('1 run had ended')");
  await alice.press("Dismiss");
});

it("links to a limit's holder, filters runs by their waits, and keeps sleeping runs out of the Inbox", async () => {
  await Promise.all([pause("review", "oldest"), pause("sync", "holder")]);
  await runs.submit({ graph: "sync", runId: "behind" });
  await Promise.all(Array.from({ length: 60 }, (_, index) => pause("nap", `nap-${index}`)));
  await alice.open("runs?id=behind");
  await alice.see("Waiting for a signal", ".notice:has(a[href='#/runs?id=holder'])");
  await alice.audit("limit-holder");
  await alice.open("inbox");
  await alice.see("oldest", ".inbox-list");
  expect(await alice.page.innerText(".inbox-list")).not.toMatch(/nap|holder/);
  await alice.open("runs");
  await alice.page.selectOption("[aria-label='Waiting for']", "a limit");
  await alice.see("behind", "tbody tr:only-child");
  await alice.audit("runs-waiting");
  await alice.page.selectOption("[aria-label='Waiting for']", "an answer");
  await alice.see("oldest", "tbody:not(:has-text('nap'))");
});

it("links to the run that holds a key", async () => {
  await pause("reindex", "ahead");
  await runs.submit({ graph: "reindex", runId: "held", input: {} });
  await alice.open("runs?id=held");
  await alice.see("Sleeping", ".notice:has(a[href='#/runs?id=ahead'])");
});

it("offers a read-only token nothing that it may not do", async () => {
  await Promise.all([pause("one", "audited"), pause("nap", "audited-nap")]);
  const auditor = await signIn("auditor");
  for (const [route, text] of [
    ["runs?id=audited-nap", "Sleeping until"],
    ["schedules", "No schedules"],
    ["threads?id=audited", 'Answering needs the "run" permission'],
  ] as const) {
    await auditor.open(route);
    await auditor.see(text);
    expect(await auditor.count("header button:not([role=tab]), .toned button, a[href='#/playground']"), route).toBe(0);
  }
  await auditor.audit("read-only");
});

it("says why a shared memory cannot be deleted for one user", async () => {
  await dataApiOf(runs).putItem({ namespace: ["policy"], key: "refunds", value: { days: 30 } });
  await alice.open("memory?user=mia");
  await alice.press("Delete", "Delete item");
  await alice.see("Delete it without a user", "dialog [role=alert]:has-text('Not permitted')");
  await alice.audit("memory-refused");
  await alice.press("Back");
  await alice.open("memory");
  await alice.see("Shared items.");
  await alice.press("Delete", "Delete item");
  await alice.see("No items");
});
