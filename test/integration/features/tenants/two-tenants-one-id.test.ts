/** A call that names a tenant never reads or changes what another tenant owns, although both use one ID. */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { Command, MemorySaver, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

const threadId = "1";
const [acme, globex] = [{ tenant: "acme" }, { tenant: "globex" }];
const theirs = { threadId, ...globex };
const context = globex;

const define = (options = {}) =>
  workflow({ name: "chat", ...options }, async (text: string, ctx) => {
    if (text === "ask") return ctx.interrupt<string>("Go on?");
    return text === "wait" ? await ctx.waitForSignal("go") : `${ctx.previous ?? ""}${text}`;
  });

async function setUp(saver = new MemorySaver()) {
  const { graphs, runs } = await inApp({ chat: define() }, saver);
  return { chat: graphs.chat, runs, saver };
}

type Site = Awaited<ReturnType<typeof setUp>>;
const cron = "0 0 1 1 *";

const calls: Record<string, readonly [call: (site: Site) => Promise<unknown>, code: "AlreadyExists" | "NotFound"]> = {
  invoke: [({ chat }) => chat.invoke("x", theirs), "AlreadyExists"],
  "invoke as a caller's user": [
    ({ chat }) => chat.invoke("x", { threadId, caller: "globex", user: "bob" }),
    "AlreadyExists",
  ],
  stream: [({ chat }) => collect(chat.stream("x", theirs)), "AlreadyExists"],
  interrupt: [({ chat }) => chat.invoke("x", { ...theirs, whenBusy: "interrupt" }), "AlreadyExists"],
  submit: [({ chat }) => chat.submit("x", theirs), "AlreadyExists"],
  "submit by run ID": [({ chat }) => chat.submit("x", { runId: threadId, ...globex }), "AlreadyExists"],
  answer: [({ chat }) => chat.invoke(new Command({ resume: "x" }), theirs), "NotFound"],
  signal: [({ chat }) => chat.signal(threadId, "go", "x", globex), "NotFound"],
  getState: [({ chat }) => chat.getState(theirs), "NotFound"],
  getStateHistory: [({ chat }) => collect(chat.getStateHistory(theirs)), "NotFound"],
  updateState: [({ chat }) => chat.updateState(theirs, "x"), "NotFound"],
  branch: [({ chat }) => chat.branch(theirs, "copy"), "NotFound"],
  "runs.submit": [({ runs }) => runs.submit({ graph: "chat", threadId, input: "x", context }), "AlreadyExists"],
  "runs.resume": [({ runs }) => runs.resume({ threadId, answer: "x", context }), "NotFound"],
  "runs.updateState": [({ runs }) => runs.updateState({ threadId, graph: "chat", values: {}, context }), "NotFound"],
  "runs.signal": [({ runs }) => runs.signal({ threadId, name: "go", context }), "NotFound"],
  "runs.createThread": [({ runs }) => runs.createThread({ threadId, ifExists: "return", context }), "AlreadyExists"],
  "runs.putSchedule": [
    ({ runs }) => runs.putSchedule({ scheduleId: "s", cron, run: { graph: "chat", threadId, input: "x", context } }),
    "AlreadyExists",
  ],
};

const pause =
  (text: string) =>
  async ({ chat }: Site) => {
    const run = await chat.submit(text, { threadId, ...acme });
    await until(async () => (await run.get()).status === "interrupted", { what: "the pause" });
  };

const uses: Record<string, (site: Site) => Promise<unknown>> = {
  "a finished run": ({ chat }) => chat.invoke("a", { threadId, ...acme }),
  "an open question": pause("ask"),
  "a wait": pause("wait"),
  "only a signal": ({ chat }) => chat.signal(threadId, "go", "a", acme),
  "only a record": ({ runs }) => runs.createThread({ threadId, context: acme }),
};

describe.each(["this release", "release 0.7"])("a thread from %s", (release) => {
  test.each(Object.entries(uses))("with %s refuses every call of another tenant", async (_use, use) => {
    const site = await setUp();
    const { saver } = site;
    await use(site);
    if (release === "release 0.7")
      await saver.deleteDocument("tenant/1", (await saver.getDocument("tenant/1"))!.version);
    const read = () =>
      Promise.all([
        saver.listRuns({ limit: 10 }),
        saver.waits.readMail("1"),
        ...["thread/1", "tenant/1"].map((key) => saver.getDocument(key)),
      ]);
    const before = await read();
    for (const [name, [call, code]] of Object.entries(calls))
      await expect(call(site), name).rejects.toThrow(errorWith(code));
    expect(await read()).toEqual(before);
  });
});

test("an operation that would ignore the tenant refuses the call", async () => {
  const { chat, runs } = await setUp();
  await chat.submit("a", { runId: threadId, ...acme }).then((run) => run.result());
  const refusal = errorWith("InvalidArgument", {}, "tenant");
  for (const owner of [globex, { context }, { context: { caller: "globex", user: "bob" } }]) {
    const request = { ...owner, threadId, runId: threadId, metadata: {} };
    for (const name of [
      "getState",
      "getHistory",
      "fork",
      "getThread",
      "patchThread",
      "deleteThread",
      "getLog",
    ] as const)
      await expect(runs[name](request), name).rejects.toThrow(refusal);
  }
  await expect(runs.signal({ ...theirs, name: "go" })).rejects.toThrow(refusal);
  const misplaced = { context, limit: 10 };
  for (const name of ["list", "threads", "searchRuns", "searchThreads"] as const)
    await expect(runs[name](misplaced), name).rejects.toThrow(refusal);
  expect(await runs.searchRuns(globex)).toMatchObject({ runs: [] });
  expect(await runs.searchThreads(theirs)).toMatchObject({ threads: [] });
  expect(await runs.getThread(await runs.get(threadId))).toMatchObject({ threadId });
});

test("the owner, its other users and the operator continue the thread, and its deletion frees the ID", async () => {
  const { chat, saver } = await setUp();
  await chat.invoke("a", { threadId });
  await chat.invoke("b", { threadId, ...acme, user: "ada" });
  await chat.invoke("c", { threadId, caller: "acme", user: "mia" });
  await chat.invoke("d", { threadId, caller: "sam", user: "sam" });
  expect(await chat.invoke("e", { threadId })).toBe("abcde");
  await deleteThread(saver, threadId, { ports: systemPorts });
  expect(await chat.invoke("x", theirs)).toBe("x");
});

test("of two tenants that start at once, one gets the thread, also with only a checkpointer", async () => {
  for (const chat of [(await setUp()).chat, define({ checkpointer: new MemorySaver() })]) {
    const results = await Promise.allSettled([acme, globex].map((owner) => chat.invoke("x", { threadId, ...owner })));
    expect(results.map((each) => (each.status === "fulfilled" ? each.value : each.reason.code)).sort()).toEqual([
      "AlreadyExists",
      "x",
    ]);
  }
});

test("an ID with a tenant's prefix is protected in both directions", async () => {
  const { chat } = await setUp();
  for (const [id, first, second] of [
    ["acme/1", acme, globex],
    ["acme/2", globex, acme],
  ] as const) {
    await chat.invoke("a", { threadId: id, ...first });
    await expect(chat.invoke("b", { threadId: id, ...second })).rejects.toThrow(errorWith("AlreadyExists"));
  }
});

test("only its tenant or the operator replaces a schedule", async () => {
  const { runs } = await setUp();
  const put = (input: string, owner: object) =>
    runs.putSchedule({ scheduleId: "1", cron, run: { graph: "chat", input, context: owner } });
  await put("a", acme);
  await put("b", acme);
  await expect(put("x", globex)).rejects.toThrow(errorWith("AlreadyExists", { field: "scheduleId" }));
  expect(await runs.schedules()).toMatchObject([{ run: { input: "b" } }]);
  await put("c", {});
});

test("a stored document names the thread's tenant", async () => {
  const { chat, saver } = await setUp();
  const { key, version, value } = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/thread-tenant.json", import.meta.url), "utf8"),
  );
  await saver.putDocument({ key, version, expected: null, value: new TextEncoder().encode(JSON.stringify(value)) });
  await expect(chat.invoke("x", theirs)).rejects.toThrow(errorWith("AlreadyExists"));
  expect(await chat.invoke("a", { threadId, ...acme })).toBe("a");
});
