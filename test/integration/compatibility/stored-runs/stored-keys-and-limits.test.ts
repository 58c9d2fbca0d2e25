// @tier integration
// @isolate loads other releases of the package
/** The migration moves the keys and permits of release 0.7 into lines, also if release 0.8 has shared the store with it. */
import { expect, onTestFinished, test } from "vitest";
import { collectPlans } from "../../../../adapters/host/config/exported-graphs.ts";
import type { NodeRunContext } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { migrateStore } from "../../../../src/upgrade/migrate-store.ts";
import { runMigrationSteps } from "../../../../src/upgrade/run-migration-steps.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { stopAfter, stopped } from "../../../support/faults/stop-after.ts";
import { root } from "../../../support/imports.ts";
import { migrate } from "../../../support/migrate.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";
import { loadPublicApi } from "../checkout.ts";
import { region } from "../sample-app.ts";
import type { AppApi } from "../steps-in-flight.ts";
import { rawStores } from "../store-dumps.ts";

const load = (checkout: string) =>
  loadPublicApi(checkout, [".", "./app", "./postgres", "./redis", "./s3", "./sqlite"]) as Promise<AppApi>;
const current = await load(root);
const release07 = await load(checkoutRelease("0.7.0"));
const release08 = await load(checkoutRelease("0.8.0"));
const kinds = ["keyed", "limited", "both"] as const;
const hourMs = 3_600_000;
/** The jobs that halt in their last task, because it returns what cannot be stored. */
const halting = new Set<string>();

interface Job {
  readonly id: string;
  /** Waits for the signal `go`. */
  readonly waits?: boolean;
  /** Fails unless the current release executes it. */
  readonly fails?: boolean;
  /** Never finishes its first task, unless the current release executes it. */
  readonly hangs?: boolean;
  /** Runs as a child of the limited workflow, after the wait. */
  readonly child?: Job;
}

test.each(kinds)("the paused and waiting runs of a %s workflow go first, in their order", async (kind) => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, kind, { id: "paused" });
  for (const id of ["second", "third"]) await submitAndWait(old, kind, { id });

  const app = await site.upgrade();
  await submitAndWait(app, kind, { id: "new" });
  await app.graphs[kind].run("paused").signal("go");
  await app.graphs[kind].run("new").result();
  expect(site.log).toEqual(inTurn("paused", "second", "third", "new"));
  await site.expectNoLinesOrQuotas();
});

test.each(["postgres", "redis", "s3"])(
  "the runs of both releases keep their order on %s",
  async (store) => {
    const site = await createSite(store);
    const old = await site.start(release07);
    for (const kind of ["both", "limited"] as const) {
      await submitAndPause(old, kind, { id: `${kind}-paused` });
      await submitAndWait(old, kind, { id: `${kind}-next` });
    }
    const newer = await site.start(release08);
    for (const kind of ["both", "limited"] as const) await submitAndWait(newer, kind, { id: `${kind}-blocked` });

    const app = await site.upgrade();
    for (const kind of ["both", "limited"] as const) {
      await submitAndWait(app, kind, { id: `${kind}-new` });
      await app.graphs[kind].run(`${kind}-paused`).signal("go");
      await app.graphs[kind].run(`${kind}-new`).result();
      const expected = inTurn(...["paused", "next", "blocked", "new"].map((name) => `${kind}-${name}`));
      expect(site.log.filter((line) => line.includes(kind))).toEqual(expected);
    }
  },
  120_000,
);

test.each(kinds)("a run of a %s workflow that was executing may pause ahead of those behind it", async (kind) => {
  const site = await createSite();
  const old = await site.start(release07);
  await old.graphs[kind].submit({ id: "executing", hangs: true, waits: true }, { runId: "executing" });
  await until(() => site.log.length > 0, { what: "the first task" });
  await old.graphs[kind].submit({ id: "next" }, { runId: "next" });

  const app = await site.upgrade();
  await submitAndWait(app, kind, { id: "new" });
  await untilPaused(app, "executing");
  await app.graphs[kind].run("executing").signal("go");
  await app.graphs[kind].run("new").result();
  expect(site.log).toEqual(["begin executing", ...inTurn("executing", "next", "new")]);
});

test.each(kinds)("a run of a %s workflow that release 0.8 has made wait for release 0.7 stays behind", async (kind) => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, kind, { id: "paused" });
  await submitAndWait(await site.start(release08), kind, { id: "blocked" });

  const app = await site.upgrade();
  await submitAndWait(app, kind, { id: "new" });
  await app.graphs[kind].run("paused").signal("go");
  await app.graphs[kind].run("new").result();
  expect(site.log).toEqual(inTurn("paused", "blocked", "new"));
  await site.expectNoLinesOrQuotas();
});

test.each(kinds)("release 0.8's holder of a %s workflow keeps its turn, and loses its placeholder", async (kind) => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(await site.start(release08), kind, { id: "holder" });
  await submitAndWait(old, kind, { id: "old" });

  const app = await site.upgrade();
  await submitAndWait(app, kind, { id: "new" });
  await app.graphs[kind].run("holder").signal("go");
  await app.graphs[kind].run("new").result();
  expect(site.log).toEqual(inTurn("holder", "old", "new"));
  expect(await site.store.listRuns({ statuses: ["queued", "running"], limit: 10 })).toEqual([]);
});

test.each(kinds)(
  "a wake-up that release 0.7 has admitted for a %s run of release 0.8 keeps its places",
  async (kind) => {
    const site = await createSite();
    const [old, newer] = [await site.start(release07), await site.start(release08)];
    await submitAndPause(newer, kind, { id: "holder" });
    await submitAndWait(newer, kind, { id: "next" });
    await newer.close();
    await old.runs.signal({ threadId: "holder", name: "go" });
    await until(async () => (await old.runs.get("holder")).waiting?.message.includes("agentmatic-0.8"), {
      what: "release 0.7 to hand the run over",
    });

    const app = await site.upgrade();
    await app.graphs[kind].run("next").result();
    expect(site.log).toEqual(inTurn("holder", "next"));
  },
);

test("the child of a paused holder does not wait behind a run that waits for that holder", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, "limited", { id: "parent", child: { id: "child" } });

  const app = await site.upgrade();
  await submitAndWait(app, "limited", { id: "new" });
  await app.graphs.limited.run("parent").signal("go");
  await app.graphs.limited.run("new").result();
  expect(site.log).toEqual(["begin parent", ...inTurn("child"), "end parent", ...inTurn("new")]);
});

test.each([
  ["0.7", release07],
  ["0.8", release08],
])("children that release %s has left waiting share the permit of their paused parent", async (_, api) => {
  const site = await createSite();
  const old = await site.start(release07);
  await old.graphs.tree.submit(["a", "b"], { runId: "parent" });
  await until(() => site.log.length > 0, { what: "the first child" });
  if (api !== release07) {
    await old.close({ drainMs: 0 });
    await site.start(api);
    const isInLine = async () => (await site.listRuns(api)).some(({ state }) => state.coordinator === "line");
    await until(isInLine, { what: "the second child to wait" });
  }

  const app = await site.upgrade();
  expect(await app.graphs.tree.run("parent").result()).toEqual(["a", "b"]);
});

test.each(["cancel", "releasePermit"] as const)("`%s` frees the permit of a paused run", async (method) => {
  const site = await createSite();
  await submitAndPause(await site.start(release07), "limited", { id: "paused" });

  const app = await site.upgrade();
  await submitAndWait(app, "limited", { id: "new" });
  await app.runs[method]("paused");
  await app.graphs.limited.run("new").result();
  expect(site.log).toEqual(["begin paused", ...inTurn("new")]);
});

test.each([
  { when: "before", method: "retry" },
  { when: "after", method: "retry" },
  { when: "after", method: "cancel" },
] as const)(
  "a keyed run that halts $when the upgrade holds back the others until its $method",
  async ({ when, method }) => {
    const site = await createSite();
    const halt = async (app: App) => {
      halting.add("halted");
      await app.graphs.keyed.run("halted").signal("go");
      await until(async () => (await app.runs.get("halted")).status === "failed", { what: "the halt" });
      halting.delete("halted");
    };
    const old = await site.start(release07);
    await submitAndPause(old, "keyed", { id: "halted" });
    for (const id of ["second", "third"]) await submitAndWait(old, "keyed", { id });
    if (when === "before") await halt(old);

    const app = await site.upgrade();
    if (when === "after") await halt(app);
    await submitAndWait(app, "keyed", { id: "new" });
    const hasLeftQueue = async () => (await site.store.getRun("third"))!.state.status !== "queued";
    await until(hasLeftQueue, { what: "the last old run to reach the thread" });
    for (const id of ["second", "third"]) expect(await app.runs.get(id)).toMatchObject({ status: "queued" });
    await app.runs[method]("halted");
    await app.graphs.keyed.run("new").result();
    const end = method === "retry" ? ["end halted"] : [];
    expect(site.log).toEqual(["begin halted", ...end, ...inTurn("second", "third", "new")]);
    await site.expectNoLinesOrQuotas();
  },
);

test("the retry of a failed run waits for its key", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await expect(
    (await old.graphs.keyed.submit({ id: "failed", fails: true }, { runId: "failed" })).result(),
  ).rejects.toThrow();

  const app = await site.upgrade();
  await submitAndPause(app, "keyed", { id: "new" });
  await app.graphs.keyed.run("failed").retry();
  await until(async () => (await app.runs.get("failed")).waiting?.reason === "key", { what: "the retry to wait" });
  await app.graphs.keyed.run("new").signal("go");
  await app.graphs.keyed.run("failed").result();
  expect(site.log).toEqual(["begin failed", ...inTurn("new"), "end failed"]);
});

test.each(["sqlite", "postgres", "redis", "s3"])(
  "a repair on %s leaves out a failed run that an ended run of release 0.8 has superseded",
  async (store) => {
    const site = await createSite(store);
    const old = await site.start(release08);
    for (const job of [{ id: "stale", fails: true }, { id: "newer" }, { id: "last", fails: true }]) {
      const options = {
        runId: job.id,
        metadata: { id: job.id },
        ...(job.id === "newer" && { whenBusy: "interrupt" as const }),
      };
      await old.graphs.keyed.submit(job, options);
      await old.runs.wait(job.id);
    }

    const { runs, graphs } = await site.upgrade();
    expect((await runs.previewRepair("stale", { action: "retry" })).skipped?.reason).toBe("replaced");
    expect((await runs.searchRuns({ metadata: { id: "newer" } })).runs).toMatchObject([{ status: "succeeded" }]);
    const { confirm } = await runs.previewRepair("last", { action: "restart" });
    await runs.repair("last", { action: "restart", confirm });
    await graphs.keyed.run("last").result();
    expect(site.log.at(-1)).toBe("end last");
  },
  120_000,
);

test("`reject`, `join` and `interrupt` see the runs of the key", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, "keyed", { id: "paused" });
  await submitAndWait(old, "keyed", { id: "held" });

  const { keyed } = (await site.upgrade()).graphs;
  await expect(keyed.submit({ id: "rejected" }, { whenBusy: "reject" })).rejects.toEqual(errorWith("ThreadBusy"));
  expect((await keyed.submit({ id: "joined" }, { whenBusy: "join" })).id).toBe("paused");
  await (await keyed.submit({ id: "new" }, { whenBusy: "interrupt" })).result();
  for (const id of ["paused", "held"]) await expect(keyed.run(id).result()).rejects.toEqual(errorWith("Cancelled"));
  expect(site.log).toEqual(["begin paused", ...inTurn("new")]);
});

test("cancelling a key ends its old and new runs", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, "keyed", { id: "paused" });
  await submitAndWait(old, "keyed", { id: "held" });

  const app = await site.upgrade();
  await submitAndWait(app, "keyed", { id: "new" });
  expect(await app.graphs.keyed.cancel({ key: "account" })).toEqual(["paused", "held", "new"]);
  await site.expectNoLinesOrQuotas();
});

test.each([
  { begun: [], expected: inTurn("new") },
  { begun: ["begun"], expected: inTurn("begun", "new") },
])("a debounce replaces a run that has not begun, behind $begun", async ({ begun, expected }) => {
  const site = await createSite();
  const old = await site.start(release07);
  for (const id of begun) await old.graphs.debounced.submit({ id, waits: true }, { runId: id, delayMs: 0 });
  for (const id of begun) await untilPaused(old, id);
  await submitAndWait(old, "debounced", { id: "draft" });

  const { debounced } = (await site.upgrade()).graphs;
  const run = await debounced.submit({ id: "new" }, { delayMs: 0 });
  await expect(debounced.run("draft").result()).rejects.toEqual(errorWith("Cancelled"));
  for (const id of begun) await debounced.run(id).signal("go");
  await run.result();
  expect(site.log).toEqual(expected);
});

test("a delayed run waits in its key's line, and its cancellation starts the next", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  const startAt = Date.now() + hourMs;
  await old.graphs.keyed.submit({ id: "delayed" }, { runId: "delayed", startAt });
  await until(async () => (await old.runs.get("delayed")).status === "interrupted", { what: "the delay" });
  await submitAndWait(old, "keyed", { id: "next" });

  const app = await site.upgrade();
  await until(async () => (await app.runs.get("delayed")).waiting?.reason === "start", { what: "the line" });
  expect(await app.runs.get("delayed")).toMatchObject({ status: "queued", waiting: { untilMs: startAt } });
  await app.runs.cancel("delayed");
  await app.graphs.keyed.run("next").result();
  expect(site.log).toEqual(inTurn("next"));
});

test("a keyed run that was paused still reads the result of the run before it", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await (await old.graphs.counter.submit(false)).result();
  await old.graphs.counter.submit(true, { runId: "paused" });
  await untilPaused(old, "paused");

  const run = (await site.upgrade()).graphs.counter.run("paused");
  await run.signal("go");
  expect(await run.result()).toBe(2);
});

test("the migration refuses to begin without the code of a workflow whose permit is held", async () => {
  const site = await createSite();
  const old = await site.start(release07);
  await submitAndPause(old, "limited", { id: "paused" });
  await old.close();

  await expect(migrate(site.store)).rejects.toEqual(
    errorWith("FailedPrecondition", { reason: "migration-needs-code" }, '"limited"'),
  );
  const restarted = await site.start(release07);
  await restarted.graphs.limited.run("paused").signal("go");
  await restarted.graphs.limited.run("paused").result();
});

test("a migration that stops at any write has the same result once it is repeated", async () => {
  const site = await createSite();
  const [old, newer] = [await site.start(release07), await site.start(release08)];
  for (const kind of ["limited", "both"] as const) {
    await submitAndPause(old, kind, { id: `${kind}-paused` });
    await submitAndWait(old, kind, { id: `${kind}-next` });
    await submitAndWait(newer, kind, { id: `${kind}-blocked` });
  }
  await submitAndPause(newer, "keyed", { id: "holder" });
  await submitAndWait(old, "keyed", { id: "behind-placeholder" });
  await site.stop();
  const dump = await site.raw.dump();
  const graphs = defineJobs(current, []);
  const plans = new Map(collectPlans(graphs).map((plan) => [plan.name, plan]));

  const results: unknown[] = [];
  for (let isStopped = true, writes = 0; isStopped; writes++) {
    await using cleanup = new AsyncDisposableStack();
    const copy = await rawStores.sqlite!(cleanup);
    await copy.restore(dump);
    const saver = cleanup.adopt(copy.open(current), (opened) => opened.close());
    await migrateStore({ saver, ports: systemPorts, graphs: plans }, { isExclusive: true, steps: [] });
    const run = (store: Saver, dryRun = false) =>
      runMigrationSteps({ saver: store, ports: systemPorts, graphs: plans }, { dryRun });
    isStopped = await run(stopAfter(saver, writes)).then(
      () => false,
      (thrown: unknown) => thrown === stopped || Promise.reject(thrown),
    );
    await run(saver);
    expect((await run(saver, true)).filter(({ count }) => count > 0)).toEqual([]);
    results.push(await readLinesAndRuns(saver));
  }
  expect(results.length).toBeGreaterThan(10);
  expect(results).toEqual(results.map(() => results.at(-1)));
  expect(JSON.stringify(results[0])).not.toMatch(/agentmatic-0\.|formerId|quota\//);
});

async function readLinesAndRuns(saver: Saver): Promise<unknown> {
  const documents = (await listLinesAndQuotas(saver)).map(({ key, value }) => [key, new TextDecoder().decode(value)]);
  const runs = await saver.listRuns({ statuses: ["queued", "running"], limit: 100 });
  return [
    documents,
    runs.map(({ spec, state }) => [spec.runId, state.history.map(({ atMs: _atMs, ...entry }) => entry)]),
  ];
}

async function listLinesAndQuotas(saver: Saver) {
  const pages = ["line/", "inline/", "quota/"].map((prefix) => saver.listDocuments({ prefix, limit: 100 }));
  return (await Promise.all(pages)).flat();
}

type App = Awaited<ReturnType<Awaited<ReturnType<typeof createSite>>["start"]>>;
type Kind = (typeof kinds)[number] | "debounced";

async function createSite(kind = "sqlite") {
  const cleanup = new AsyncDisposableStack();
  onTestFinished(() => cleanup.disposeAsync());
  const raw = await rawStores[kind]!(cleanup);
  const store = cleanup.adopt(raw.open(current), (saver) => saver.close());
  const log: string[] = [];
  const stops: (() => Promise<void>)[] = [];
  const stop = async () => {
    for (const close of stops.splice(0)) await close();
  };
  cleanup.defer(stop);
  const start = async (api: AppApi) => {
    const own = raw.open(api);
    const options = { graphs: defineJobs(api, log), store: own, region, takeoverMs: 900, logger: { log() {} } };
    const app = createReplica(options, api.createApp);
    stops.push(() => app.close({ drainMs: 0 }).then(() => own.close()));
    await app.start();
    return app;
  };
  return {
    raw,
    store,
    log,
    start,
    stop,
    async upgrade() {
      await stop();
      await migrate(store, defineJobs(current, log));
      return await start(current);
    },
    async listRuns(api: AppApi) {
      const saver = raw.open(api);
      return await saver.listRuns({ limit: 100 }).finally(() => saver.close());
    },
    expectNoLinesOrQuotas: () =>
      until(async () => (await listLinesAndQuotas(store)).length === 0, {
        what: "no line or quota",
        timeoutMs: 30_000,
      }),
  };
}

async function submitAndPause(app: App, kind: Kind, job: Job): Promise<void> {
  await app.graphs[kind].submit({ ...job, waits: true }, { runId: job.id });
  await untilPaused(app, job.id);
}

async function submitAndWait(app: App, kind: Kind, job: Job): Promise<void> {
  await app.graphs[kind].submit(job, { runId: job.id });
  const isWaiting = async () => ((await app.runs.get(job.id)).waiting?.reason ?? "dispatch") !== "dispatch";
  await until(isWaiting, { what: `${job.id} to wait` });
}

async function untilPaused(app: App, id: string): Promise<void> {
  await until(async () => (await app.runs.get(id)).waiting?.reason === "signal", { what: `${id} to pause` });
}

function defineJobs(api: AppApi, log: string[]) {
  const isOld = api !== current;
  const begin = (id: string, hangs = false) => {
    log.push(`begin ${id}`);
    return hangs && isOld ? new Promise<never>(() => {}) : undefined;
  };
  const body = async ({ id, waits, fails, hangs, child }: Job, ctx: NodeRunContext): Promise<void> => {
    await ctx.task("begin", () => begin(id, hangs));
    if (waits) await ctx.waitForSignal("go");
    if (child) await ctx.runChild(limited, child);
    await ctx.task("end", () => {
      if (fails && isOld) throw new Error("The service is down.");
      return halting.has(id) ? new Response() : void log.push(`end ${id}`);
    });
  };
  const key = () => "account";
  const limited = api.workflow({ name: "limited", concurrency: { limit: 1, key } }, body);
  const runTree = async (input: string | string[], ctx: NodeRunContext): Promise<unknown> =>
    typeof input === "string"
      ? await ctx.task("begin", () => begin(input, true) ?? input)
      : await Promise.all(input.map((id) => ctx.runChild(tree, id, { id })));
  const tree = api.workflow({ name: "tree", concurrency: 1 }, runTree);
  const counter = api.workflow({ name: "counter", key }, async (waits: boolean, ctx) => {
    const count = Number(ctx.previous ?? 0) + 1;
    if (waits) await ctx.waitForSignal("go");
    return count;
  });
  return {
    limited,
    tree,
    counter,
    keyed: api.workflow({ name: "keyed", key }, body),
    both: api.workflow({ name: "both", key, concurrency: 1 }, body),
    debounced: api.workflow({ name: "debounced", key, debounceMs: hourMs }, body),
  };
}

function inTurn(...ids: string[]): string[] {
  return ids.flatMap((id) => [`begin ${id}`, `end ${id}`]);
}
