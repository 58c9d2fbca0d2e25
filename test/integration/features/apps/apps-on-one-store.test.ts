// @isolate It replaces the global setTimeout while the clock advances.
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { type AppOptions, createApp } from "../../../../adapters/app/mod.ts";
import { checkApps } from "../../../../bin/commands/doctor/app-checks.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { type Ports, silentLogger, systemPorts } from "../../../../src/ports.ts";
import { readCatalog } from "../../../../src/run/versions/graph-version-catalog.ts";
import { collectionPolicies } from "../../../../src/storage/retention/collections/collection-policies.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createReplica } from "../../../support/replica.ts";

const minuteMs = 60_000;

/** A store in virtual time. Its apps see ordinary timers, so that they run all their periodic jobs. */
function createSite() {
  const virtual = virtualPorts();
  const clock = { ...virtual, advance: (ms: number) => withoutTimerDelay(() => virtual.advance(ms)) };
  const ports: Ports = {
    ...systemPorts,
    clock: clock.clock,
    logger: silentLogger,
    timers: { after: (delayMs, run) => clock.timers.after(delayMs, run) },
  };
  const store = new MemorySaver();
  const sent: string[] = [];
  const notify = (sender: string, options: object = {}) =>
    workflow({ name: "notify", ...options }, async (to: string, ctx) => {
      await ctx.sleep(10_000);
      await ctx.task("send", () => void sent.push(`${sender} to ${to}`));
    });
  async function start<Graphs extends object>(options: AppOptions<Graphs>) {
    const app = (options.name ? createApp : createReplica)({ store, ports, slots: 8, ...options });
    const stop = () => clock.settle(app.close({ drainMs: 0 }));
    onTestFinished(stop);
    await clock.settle(app.start());
    return { ...app, stop };
  }
  const submit = (app: Awaited<ReturnType<typeof start>>, input: string, options: object = {}) =>
    clock.settle(app.runs.submit({ graph: "notify", input, runId: input, ...options }));
  return { clock, store, sent, notify, start, submit };
}

/** The clock waits a real millisecond for I/O after each timer. These apps have no I/O, and a thousand timers a minute. */
async function withoutTimerDelay(work: () => Promise<void>): Promise<void> {
  const real = setTimeout;
  vi.stubGlobal("setTimeout", (run: () => void, delayMs?: number) =>
    delayMs === 0 ? setImmediate(run) : real(run, delayMs),
  );
  await work().finally(vi.unstubAllGlobals);
}

test("an app leaves another's runs alone, also while that one restarts", async () => {
  const { clock, sent, notify, start, submit } = createSite();
  const blog = await start({ name: "blog", graphs: { notify: notify("blog"), post: workflow("post", () => 1) } });
  const shop = await start({ name: "shop", graphs: { notify: notify("shop") } });
  await submit(blog, "reader");
  await submit(shop, "sleeping");
  await clock.advance(1_000);
  await submit(shop, "released");
  await shop.stop();
  await clock.advance(2 * minuteMs);
  expect(sent).toEqual(["blog to reader"]);
  await start({ name: "shop", graphs: { notify: notify("shop") } });
  await clock.advance(minuteMs);
  expect(sent.slice(1).sort()).toEqual(["shop to released", "shop to sleeping"]);
});

test("refuses a different graph only while the other app is live, and a renamed app gets its runs", async () => {
  const { clock, sent, notify, start, submit } = createSite();
  const shop = await start({ name: "shop", graphs: { notify: notify("shop", { version: "1" }) } });
  await clock.advance(2 * minuteMs);
  const graphs = { notify: notify("store", { version: "2" }) };
  await expect(start({ name: "blog", graphs })).rejects.toThrow(
    errorWith("FailedPrecondition", { app: "shop" }, "notify"),
  );
  await (await start({ graphs })).stop();
  await submit(shop, "ada");
  await shop.stop();
  await start({ name: "market", graphs }).then(({ stop }) => stop());
  await start({ name: "store", formerNames: ["shop"], graphs: { notify: notify("store", { version: "1" }) } });
  await clock.advance(7 * minuteMs);
  expect(sent).toEqual(["store to ada"]);
});

test("an app with the same graphs names formerNames, and gets a stopped app's runs only with it", async () => {
  const { clock, store, sent, notify, start, submit } = createSite();
  const shop = await start({ name: "shop", graphs: { notify: notify("shop") } });
  await submit(shop, "ada");
  await clock.advance(1_000);
  await shop.stop();
  const log = vi.fn();
  const renamed = await start({ name: "store", graphs: { notify: notify("store") }, logger: { log } });
  await clock.advance(10 * minuteMs);
  const advice = expect.stringContaining('formerNames: ["shop"]');
  expect(sent).toEqual([]);
  expect(log.mock.calls.filter(([level]) => level === "warn")).toEqual([["warn", advice, { app: "shop" }]]);
  expect(await clock.settle(renamed.runs.get("ada"))).toMatchObject({ waiting: { message: advice } });
  expect(await checkApps(store, clock)).toMatchObject([{ message: advice }]);
  await renamed.stop();
  await start({ name: "store", formerNames: ["shop"], graphs: { notify: notify("store") } });
  expect(await checkApps(store, clock)).toEqual([]);
  await clock.advance(minuteMs);
  expect(sent).toEqual(["store to ada"]);
});

test.each(["blog", undefined])(
  "a run that the app %s answers, signals or retries stays its own app's",
  async (name) => {
    const { clock, sent, start } = createSite();
    const define = (sender: string) => ({
      notify: workflow("notify", async (how: string, ctx) => {
        if (how === "answer") await ctx.interrupt("Send?");
        if (how === "signal") await ctx.waitForSignal("send");
        await ctx.task("send", () => {
          if (how === "retry" && sent.push("failed") === 1) throw new Error("down");
          sent.push(`${sender} after the ${how}`);
        });
      }),
    });
    const shop = await start({ name: "shop", graphs: define("shop") });
    for (const how of ["answer", "signal", "retry"]) await clock.settle(shop.graphs.notify.submit(how, { runId: how }));
    await clock.advance(1_000);
    await shop.stop();
    await start({ name: "bystander", graphs: define("bystander") });
    // An app without a name would execute any run, so this one lacks the code, as the command line does.
    const other = await start<object>(
      name ? { name, graphs: define(name) } : { graphs: { other: workflow("other", () => 1) } },
    );
    await clock.settle(other.runs.resume({ threadId: "answer", answer: true }));
    await clock.settle(other.runs.signal({ threadId: "signal", name: "send" }));
    await clock.settle(other.runs.retry("retry"));
    await clock.advance(minuteMs);
    await other.stop();
    await clock.advance(minuteMs);
    expect(sent).toEqual(["failed"]);
    await start({ name: "shop", graphs: define("shop") });
    await clock.advance(minuteMs);
    const finished = sent.filter((each) => each !== "failed").sort();
    expect(finished).toEqual(["shop after the answer", "shop after the retry", "shop after the signal"]);
  },
);

test("one definition in two apps of a process makes them replicas", async () => {
  const { clock, sent, notify, start, submit } = createSite();
  const graphs = { notify: notify("shop") };
  const first = await start({ name: "first", graphs });
  await start({ name: "second", graphs });
  await submit(first, "ada");
  await first.stop();
  await clock.advance(minuteMs / 2);
  expect(sent).toEqual(["shop to ada"]);
});

test("a stored record of a live app refuses its graph's name", async () => {
  const { clock, store, notify, start } = createSite();
  const { key, version, value } = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/apps/app.json", import.meta.url), "utf8"),
  );
  value.value.renewedAtMs = clock.clock.wallMs();
  await store.putDocument({ key, version, expected: null, value: new TextEncoder().encode(JSON.stringify(value)) });
  const graphs = { notify: notify("blog") };
  await expect(start({ name: "blog", graphs })).rejects.toThrow(errorWith("FailedPrecondition", { app: "shop" }));
  await clock.advance(minuteMs + 1);
  await start({ name: "crashed shop", graphs });
});

test("a graph that an app does not list expires by the TTLs it was last served with", async () => {
  const { clock, store, start } = createSite();
  const ttls = {
    forever: {},
    long: { threadTtlMs: 3 * minuteMs, runTtlMs: 3 * minuteMs },
    own: { threadTtlMs: minuteMs, runTtlMs: 10_000 },
  };
  for (const [name, options] of Object.entries(ttls)) {
    const app = await start({ graphs: { echo: workflow(name, (value: number) => value) }, ...options });
    for (const input of [1, 2]) await clock.settle(app.graphs.echo.invoke(input, { threadId: name }));
    if (name !== "own") await app.stop();
  }
  const threadsOfRuns = async () => (await store.listRuns({ limit: 10 })).map(({ spec }) => spec.threadId).sort();
  await clock.advance(minuteMs / 2);
  expect(await threadsOfRuns()).toEqual(["forever", "forever", "long", "long", "own"]);
  await clock.advance(2 * minuteMs);
  expect(await store.threads({ limit: 10 })).toEqual(["forever", "long"]);
  await clock.advance(minuteMs);
  expect(await threadsOfRuns()).toEqual(["forever", "forever"]);
});

test.each([
  [{ VERCEL_ENV: "preview" }, true],
  [{ CONTEXT: "deploy-preview" }, true],
  [{ IS_PULL_REQUEST: "true" }, true],
  [{ HEROKU_PR_NUMBER: "7" }, true],
  [{ HEROKU_BRANCH: "change" }, true],
  [{ RAILWAY_ENVIRONMENT_NAME: "shop-pr-7" }, true],
  [{ DENO_TIMELINE: "git-branch/change" }, true],
  [{ DENO_TIMELINE: "preview/4x7k2m" }, true],
  [{ AGENTMATIC_PREVIEW: "change" }, true],
  [{ DENO_TIMELINE: "production" }, false],
  [{ RAILWAY_ENVIRONMENT_NAME: "production" }, false],
  [{ VERCEL_ENV: "production" }, false],
  [{ VERCEL_ENV: "preview", AGENTMATIC_BACKGROUND: "true" }, false],
])("with %j, an app finishes its own runs and leaves the copied ones: %s", async (env, isPreview) => {
  const { clock, sent, notify, start, submit } = createSite();
  const graphs = { notify: notify("app") };
  const production = await start({ graphs });
  await submit(production, "sleeping");
  await clock.advance(1_000);
  const run = { graph: "notify", input: "scheduled" };
  await clock.settle(production.runs.putSchedule({ scheduleId: "s", atMs: clock.clock.wallMs() + 5_000, run }));
  await submit(production, "delayed", { delayMs: 5_000 });
  await submit(production, "released");
  await production.stop();

  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
  const preview = await start({ graphs });
  await submit(preview, "tester");
  await preview.stop();
  await start({ graphs });
  await clock.advance(minuteMs);
  const copied = isPreview ? [] : ["delayed", "released", "scheduled", "sleeping"];
  expect(sent.sort()).toEqual([...copied, "tester"].map((to) => `app to ${to}`));
});

function stubPreview(env: Record<string, string>): void {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
}

test.each([
  [{ VERCEL_ENV: "preview" }, "VERCEL_GIT_COMMIT_REF", "VERCEL_URL"],
  [{ IS_PULL_REQUEST: "true" }, "RENDER_GIT_BRANCH", "RENDER_SERVICE_ID"],
  [{}, "HEROKU_BRANCH", "HEROKU_APP_NAME"],
])("with %j and %s, a preview keeps its runs across a push, and leaves another preview's", async (env, branch, id) => {
  const { clock, sent, notify, start, submit } = createSite();
  let deployments = 0;
  const deploy = (name: string) => {
    stubPreview({ ...env, [branch]: name, [id]: `deployment-${++deployments}` });
    return start({ graphs: { notify: notify(name) } });
  };
  const first = await deploy("one");
  await submit(first, "sleeping");
  await clock.advance(1_000);
  await submit(first, "released");
  await first.stop();
  await deploy("two");
  await clock.advance(2 * minuteMs);
  expect(sent).toEqual([]);
  await deploy("one");
  await clock.advance(minuteMs);
  expect(sent.sort()).toEqual(["one to released", "one to sleeping"]);
});

test("a preview with other code and short TTLs changes nothing that production has stored", async () => {
  const { clock, store, notify, start, submit } = createSite();
  const schedule = (cron: string) => ({ schedule: { cron, input: "scheduled" } });
  const graphs = { notify: notify("app", { version: "1", ...schedule("0 0 1 1 *") }) };
  const production = await start({ name: "shop", graphs });
  await submit(production, "finished");
  await clock.advance(minuteMs);
  await submit(production, "sleeping");
  await clock.advance(1_000);
  await production.stop();
  const read = async () => ({
    runs: await store.listRuns({ limit: 10 }),
    threads: await store.threads({ limit: 10 }),
    versions: (await readCatalog(store, "notify")).filter(({ preview }) => !preview),
    documents: (
      await Promise.all(
        Object.keys(collectionPolicies).map((name) => store.listDocuments({ prefix: `${name}/`, limit: 100 })),
      )
    )
      .flat()
      .filter(({ key }) => !/^(graph|queue)\//.test(key)),
  });
  const before = await read();

  stubPreview({ AGENTMATIC_PREVIEW: "short-ttls" });
  const log = vi.fn();
  const changed = { notify: notify("preview", { version: "2", ...schedule("* * * * *") }) };
  const preview = await start({ name: "shop", graphs: changed, threadTtlMs: 5_000, runTtlMs: 5_000, logger: { log } });
  await clock.advance(5 * minuteMs);
  await preview.stop();
  expect(await read()).toEqual(before);
  expect(log.mock.calls.filter(([, text]) => text.includes("is a preview"))).toEqual([
    [
      "warn",
      expect.stringContaining("AGENTMATIC_BACKGROUND=true"),
      { preview: "short-ttls", recognizedBy: "AGENTMATIC_PREVIEW" },
    ],
  ]);
});

test("a preview starts its own runs that wait in lines, and leaves production's where they are", async () => {
  const { clock, store, sent, notify, start, submit } = createSite();
  const graphs = { notify: notify("app", { key: (to: string) => to[0] }) };
  const submitAndStop = async (...inputs: string[]) => {
    const app = await start({ graphs });
    for (const input of inputs) await submit(app, input, { delayMs: 5_000 });
    await clock.advance(1_000);
    await app.stop();
  };
  await submitAndStop("ada", "amy");
  const read = () => Promise.all(["ada", "amy"].map((runId) => store.getRun(runId)));
  const before = await read();

  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  await submitAndStop("tess", "tom");
  const preview = await start({ graphs });
  await clock.advance(2 * minuteMs);
  await preview.stop();
  expect(sent).toEqual(["app to tess", "app to tom"]);
  expect(await read()).toEqual(before);

  vi.unstubAllEnvs();
  await start({ graphs });
  await clock.advance(2 * minuteMs);
  expect(sent.slice(2)).toEqual(["app to ada", "app to amy"]);
});

test.each([
  { key: () => "acme" },
  { key: () => "acme", whenBusy: "interrupt" },
  { key: () => "acme", whenBusy: "reject" },
  { key: () => "acme", whenBusy: "join" },
  { key: () => "acme", debounceMs: 5_000 },
  { concurrency: 1 },
  { concurrency: { name: "vendor", limit: 1, maxWaiting: 1, key: () => "acme" } },
])("production and each preview have their own keys and limits: %j", async (options) => {
  const { clock, sent, notify, start, submit } = createSite();
  const deploy = (name: string) => {
    stubPreview({ AGENTMATIC_PREVIEW: name === "production" ? "" : name });
    return start({ graphs: { notify: notify(name, options) } });
  };
  for (const name of ["production", "one", "two"]) {
    const app = await deploy(name);
    await submit(app, name);
    await clock.advance(1_000);
    await app.stop();
  }
  for (const name of ["two", "one", "production"]) {
    const app = await deploy(name);
    await clock.advance(minuteMs / 2);
    await app.stop();
    expect(sent.splice(0)).toEqual([`${name} to ${name}`]);
  }
});

test("cancelling by key reaches only the runs of the same deployment", async () => {
  const { clock, start, submit } = createSite();
  const graphs = {
    notify: workflow({ name: "notify", key: () => "acme" }, (_: string, ctx) => ctx.waitForSignal("go")),
  };
  const production = await start({ graphs });
  await submit(production, "ada");
  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  const preview = await start({ graphs });
  await submit(preview, "tess");
  await submit(preview, "tom");
  expect(await clock.settle(preview.graphs.notify.cancel({ key: "acme" }))).toEqual(["tess", "tom"]);
  vi.unstubAllEnvs();
  expect(await clock.settle(production.graphs.notify.cancel({ key: "acme" }))).toEqual(["ada"]);
});

test("a preview's run that production wakes keeps the preview's lines, as do its children and submissions", async () => {
  const { clock, start } = createSite();
  const done: string[] = [];
  const concurrency = { name: "vendor", limit: 1, key: () => "acme" };
  const sync = workflow({ name: "sync", key: () => "acme", whenBusy: "interrupt", concurrency }, (who: string, ctx) =>
    who === "production" ? ctx.waitForSignal("never") : ctx.task("sync", () => done.push(who)),
  );
  const child = workflow({ name: "child", concurrency }, (_: 0, ctx) => ctx.task("ask", () => done.push("child")));
  const parent = workflow({ name: "parent", concurrency }, async (_: 0, ctx) => {
    await ctx.interrupt("Go?");
    await ctx.runChild(child, 0);
    await ctx.submit(sync, "submission");
  });
  const graphs = { sync, child, parent };
  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  const preview = await start({ graphs });
  await clock.settle(preview.graphs.parent.submit(0, { runId: "parent" }));
  await clock.advance(1_000);
  await preview.stop();
  vi.unstubAllEnvs();
  const production = await start({ graphs });
  const run = await clock.settle(production.graphs.sync.submit("production"));
  await clock.settle(production.runs.resume({ threadId: "parent", answer: true }));
  await clock.advance(minuteMs);
  expect(done).toEqual(["child", "submission"]);
  expect(await clock.settle(run.get())).toMatchObject({ status: "interrupted" });
});

test("a preview answers and retries production's runs on a shared store, and production wakes them", async () => {
  const { clock, store, start } = createSite();
  const failed = new Set<string>();
  const review = workflow("review", async (fails: boolean, ctx) => {
    if (!fails) await ctx.interrupt("Go?");
    await ctx.task("check", () => {
      if (fails && !failed.has(ctx.runId) && failed.add(ctx.runId)) throw new Error("planned");
    });
    await ctx.sleep(5_000);
  });
  const production = await start({ graphs: { review } });
  const ids = ["failing", "asking"];
  for (const runId of ids) await clock.settle(production.graphs.review.submit(runId === "failing", { runId }));
  await clock.advance(1_000);

  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  const { runs } = await start({ graphs: { review } });
  await clock.settle(Promise.all([runs.retry("failing"), runs.resume({ threadId: "asking", answer: true })]));
  await clock.advance(minuteMs);
  for (const runId of ids) expect((await store.getRun(runId))!.state.status).toBe("succeeded");
});

test("a preview's app answers a run that the same preview has stored with only a checkpointer", async () => {
  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  const { clock, store, start } = createSite();
  const define = (options: object = {}) =>
    workflow({ name: "ask-in-preview", ...options }, (_: 0, ctx) => ctx.interrupt("Go?"));
  await define({ checkpointer: store }).invoke(0, { threadId: "t" });
  const { runs } = await start({ graphs: { ask: define() } });
  const { runId } = await clock.settle(runs.resume({ threadId: "t", answer: "yes" }));
  expect(await clock.settle(runs.wait(runId))).toMatchObject({ output: "yes" });
});

test("a preview does not use up production's rate limit", async () => {
  const { clock, store, start } = createSite();
  const sharedLimit = { name: "vendor", requests: { perMinute: 1 } };
  const graphs = {
    ask: workflow("ask", (_: 0, ctx) => ctx.task("ask", async () => void (await ctx.limit(sharedLimit)))),
  };
  stubPreview({ AGENTMATIC_PREVIEW: "change" });
  await clock.settle((await start({ graphs })).graphs.ask.invoke(0, { threadId: "t" }));
  expect(await store.listDocuments({ prefix: "limit/", limit: 10 })).toHaveLength(1);
  expect(await store.getDocument("limit/vendor")).toBeUndefined();
});

test("a run that an app starts for another's graph belongs to that one", async () => {
  const { clock, sent, notify, start, submit } = createSite();
  const blog = await start({ name: "blog", graphs: { publish: workflow("publish", () => 1) } });
  await start({ name: "shop", graphs: { notify: notify("shop") } });
  await submit(blog, "submitted");
  const run = { graph: "notify", input: "scheduled" };
  await clock.settle(blog.runs.putSchedule({ scheduleId: "s", atMs: clock.clock.wallMs() + 5_000, run }));
  await clock.advance(2 * minuteMs);
  expect(sent.sort()).toEqual(["shop to scheduled", "shop to submitted"]);
});

test("a stored schedule is fired by the app that it names", async () => {
  const { clock, store, sent, notify, start } = createSite();
  const { key, version, value } = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/apps/app-schedule.json", import.meta.url), "utf8"),
  );
  await (await start({ name: "shop", graphs: { notify: notify("shop") } })).stop();
  await store.putDocument({ key, version, expected: null, value: new TextEncoder().encode(JSON.stringify(value)) });
  await start({ name: "blog", graphs: { notify: notify("blog"), publish: workflow("publish", () => 1) } });
  await clock.advance(minuteMs);
  expect(sent).toEqual([]);
  await start({ name: "shop", graphs: { notify: notify("shop") } });
  await clock.advance(minuteMs);
  expect(sent).toEqual(["shop to ada"]);
});

test("an app leaves another's schedules alone", async () => {
  const { clock, sent, notify, start } = createSite();
  await start({ name: "blog", graphs: { notify: notify("blog"), publish: workflow("publish", () => 1) } });
  const shop = await start({ name: "shop", graphs: { notify: notify("shop") } });
  const run = { graph: "notify", input: "scheduled" };
  await clock.settle(shop.runs.putSchedule({ scheduleId: "s", atMs: clock.clock.wallMs() + 30_000, run }));
  await shop.stop();
  await clock.advance(minuteMs);
  await start({ name: "shop", graphs: { notify: notify("shop") } });
  await clock.advance(minuteMs);
  expect(sent).toEqual(["shop to scheduled"]);
});

test.each([
  ["another app", "blog", "production"],
  ["a preview", "shop", "preview"],
])("%s leaves an app's pending report for onRunEnd alone", async (_who, name, environment) => {
  const { clock, notify, start, submit } = createSite();
  const reported: string[] = [];
  const startAs = (name: string, onRunEnd: () => unknown) =>
    start({ name, graphs: { notify: notify(name), own: workflow(name, () => 1) }, onRunEnd });
  const failing = await startAs("shop", () => Promise.reject(new Error("billing is down")));
  await submit(failing, "ada");
  await clock.advance(15_000);
  await failing.stop();
  vi.stubEnv("VERCEL_ENV", environment);
  onTestFinished(() => void vi.unstubAllEnvs());
  const other = await startAs(name, () => reported.push("other"));
  await clock.advance(2 * minuteMs);
  await other.stop();
  vi.unstubAllEnvs();
  await startAs("shop", () => reported.push("shop"));
  await clock.advance(minuteMs);
  expect(reported).toEqual(["shop"]);
});
