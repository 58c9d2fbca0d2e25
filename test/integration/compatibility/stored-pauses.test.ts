// @tier integration
// @isolate loads release 0.8 of the package
/** Release 0.8 stores each pause, wake-up, answer and retry as a record of its own. The migration leaves one record for each run. */
import { describe, expect, onTestFinished, test } from "vitest";
import type { EndedRun } from "../../../adapters/app/mod.ts";
import type { NodeRunContext } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { migrateStore } from "../../../src/upgrade/migrate-store.ts";
import { runMigrationSteps } from "../../../src/upgrade/run-migration-steps.ts";
import { collect } from "../../support/collect.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { migrate } from "../../support/migrate.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { createReplica } from "../../support/replica.ts";
import { sampled, scaled } from "../../support/seed.ts";
import { stopAfter, stopped } from "../../support/stop-after.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi, type PublicApi } from "./checkout.ts";
import { region } from "./sample-app.ts";
import type { AppApi } from "./steps-in-flight.ts";
import { type RawStore, rawStores } from "./store-dumps.ts";

type Api = AppApi & PublicApi;
type App = Awaited<ReturnType<Site["start"]>>;
type Site = Awaited<ReturnType<typeof createSite>>;

const entries = [".", "./app", "./postgres", "./redis", "./s3", "./savers", "./sqlite", "./transfer"];
const current = (await loadPublicApi(root, entries)) as Api;
const released = (await loadPublicApi(checkoutRelease("0.8.0"), entries)) as Api;
const hourMs = 3_600_000;

/** `hang` and `fail` do so only in release 0.8. */
type Step = "signal" | "ask" | "sleep" | "hang" | "fail";

interface Situation {
  readonly steps: readonly Step[];
  /** Takes the run to the state in which release 0.8 leaves it. */
  readonly leave: (old: Driver) => Promise<unknown>;
  /** Continues the run once the worker has no free slot, so that its next record stays queued. */
  readonly queue?: (old: Driver) => Promise<unknown>;
  readonly finish?: (run: Driver) => Promise<unknown>;
  /** The values of the steps, or undefined if the run is cancelled. */
  readonly result?: readonly unknown[];
}

const situations: Record<string, Situation> = {
  finished: {
    steps: ["signal", "ask", "fail"],
    leave: async (old) => {
      await old.signal("a");
      await old.answer("b");
      await old.reach("failed");
      await old.retry();
      await old.reach("succeeded");
    },
    result: ["a", "b", "done"],
  },
  "awaits-signal": {
    steps: ["signal", "signal"],
    leave: async (old) => {
      await old.signal("a");
      await old.pauseAt(1);
    },
    finish: async (run) => {
      expect(await run.send("again", "a")).toEqual({ duplicate: true });
      await run.signal("b");
    },
    result: ["a", "b"],
  },
  "awaits-answer": {
    steps: ["ask", "ask"],
    leave: async (old) => {
      await old.answer("a");
      await old.pauseAt(1);
    },
    finish: async (run) => {
      await run.resume("a");
      await run.answer("b");
    },
    result: ["a", "b"],
  },
  "has-signals": {
    steps: ["ask", "signal", "signal"],
    leave: async (old) => {
      await old.pauseAt(0);
      for (const payload of ["b", "c"]) await old.send(payload);
    },
    finish: async (run) => {
      expect(await run.send("again", "c")).toEqual({ duplicate: true });
      await run.answer("a");
    },
    result: ["a", "b", "c"],
  },
  "wake-up-running": {
    steps: ["signal", "hang"],
    leave: async (old) => {
      await old.signal("a");
      await old.hang();
    },
    result: ["a", "done"],
  },
  "answer-running": {
    steps: ["ask", "hang", "ask"],
    leave: async (old) => {
      await old.answer("a");
      await old.hang();
    },
    finish: (run) => run.pauseAt(2).then(() => run.answer("b")),
    result: ["a", "done", "b"],
  },
  "retry-running": {
    steps: ["signal", "fail", "hang"],
    leave: async (old) => {
      await old.signal("a");
      await old.reach("failed");
      await old.retry();
      await old.hang();
    },
    result: ["a", "done", "done"],
  },
  "wake-up-queued": {
    steps: ["signal"],
    leave: (old) => old.pauseAt(0),
    queue: (old) => old.send("a"),
    result: ["a"],
  },
  "answer-queued": {
    steps: ["ask", "ask"],
    leave: (old) => old.answer("a").then(() => old.pauseAt(1)),
    queue: (old) => old.resume("b"),
    result: ["a", "b"],
  },
  "retry-queued": {
    steps: ["fail"],
    leave: (old) => old.reach("failed"),
    queue: (old) => old.retry(),
    result: ["done"],
  },
  "cancelled-queued": {
    steps: ["sleep"],
    leave: (old) => old.pauseAt(0),
    queue: (old) => old.cancel(),
  },
  failed: {
    steps: ["ask", "fail"],
    leave: (old) => old.answer("a").then(() => old.reach("failed")),
    finish: (run) => run.retry(),
    result: ["a", "done"],
  },
  cancelled: {
    steps: ["sleep"],
    leave: async (old) => {
      await old.pauseAt(0);
      await old.cancel();
      await old.reach("cancelled");
    },
  },
  "cancelled-later": {
    steps: ["signal", "sleep"],
    leave: (old) => old.signal("a").then(() => old.pauseAt(1)),
    finish: (run) => run.cancel(),
  },
  replaced: {
    steps: ["ask"],
    leave: async (old) => {
      await old.pauseAt(0);
      await (await old.submitNext("replacement", "enqueue")).result();
    },
  },
  holds: {
    steps: ["signal", "signal"],
    leave: async (old) => {
      await old.signal("a");
      await old.pauseAt(1);
      for (const id of ["held-1", "held-2", "held-3"]) await old.submitNext(id, "hold");
      await old.untilHeld("held-3");
      await old.app.runs.cancel("held-2");
    },
    finish: async (run) => {
      await expect(run.submitNext("refused", "reject")).rejects.toEqual(errorWith("ThreadBusy"));
      await run.signal("b");
      await run.app.graphs.job.run("held-3").result();
    },
    result: ["a", "b"],
  },
};
const otherIds = ["held-1", "held-2", "held-3", "replacement", "filler"];
/** One more than the situations that hang. */
const slots = 4;

const stores = [
  { kind: "sqlite", isEncrypted: false },
  { kind: "sqlite", isEncrypted: true },
  ...sampled(["postgres", "redis", "s3"], 3).map((kind, index) => ({ kind, isEncrypted: index % 2 === 1 })),
];

test.each(stores)(
  "the runs of release 0.8 look the same, and finish ($kind, encrypted: $isEncrypted)",
  { timeout: 300_000 },
  async (options) => {
    const site = await createSite(options.kind, options.isEncrypted);
    const before = await leaveRuns(site, Object.keys(situations));

    await migrate(site.open(current));
    const app = await site.start(current);
    const { runs } = await app.runs.list({ limit: 100 });
    expect(runs.map(({ runId }) => runId).sort()).toEqual([...Object.keys(situations), ...otherIds].sort());
    for (const view of before.filter(({ runId }) => !/running|queued|filler/.test(runId)))
      expect(await show(app, view.runId)).toEqual(view);
    await finishRuns(site, app, Object.keys(situations));
    expect(await site.open(current).listRuns({ limit: 100 })).toHaveLength(runs.length);
  },
);

test("a migration that stops at any write is finished by the next", { timeout: 900_000 }, async () => {
  const original = await createSite("sqlite");
  const names = Object.keys(situations);
  await leaveRuns(original, names);
  const dump = await original.raw.dump();

  const results: unknown[] = [];
  for (let isStopped = true, writes = 0; isStopped; writes++) {
    const site = await createSite("sqlite");
    await site.raw.restore(dump);
    const context = { saver: site.open(current), ports: systemPorts, graphs: new Map() };
    await migrateStore(context, { isExclusive: true, steps: [] });
    isStopped = await runMigrationSteps({ ...context, saver: stopAfter(context.saver, writes) }).then(
      () => false,
      (thrown: unknown) => thrown === stopped || Promise.reject(thrown),
    );
    await runMigrationSteps(context);
    expect((await runMigrationSteps(context, { dryRun: true })).filter(({ count }) => count > 0)).toEqual([]);
    results.push(await readStore(context.saver));
    if (writes % scaled(60, 5) === 30 % scaled(60, 5)) {
      site.log.push(...original.log);
      await finishRuns(site, await site.start(current), names);
    }
    await site.close();
  }
  expect(results.length).toBeGreaterThan(50);
  for (const [writes, result] of results.entries()) expect(result, `after ${writes} writes`).toEqual(results.at(-1));
});

describe("a migrated run", () => {
  test("keeps each wait's start and approver, and its approver can be erased", async () => {
    const site = await createSite("sqlite");
    const readWaits = async (app: App) =>
      (await app.runs.getTimeline({ runId: "finished" })).segments.map(({ status, startMs, answer }) => ({
        status,
        startMs,
        answer,
      }));
    const old = await site.start(released);
    await leaveRun(site, old, "finished");
    const waits = await readWaits(old);
    expect(JSON.stringify(waits)).toContain("sam");
    await site.stop();

    await migrate(site.open(current));
    const app = await site.start(current);
    expect(await readWaits(app)).toEqual(waits);
    await current.erase(site.open(current), { user: "sam" });
    expect(JSON.stringify([await readWaits(app), await app.runs.get("finished")])).not.toContain("sam");
  });

  test("has an ending that was not delivered reported under the same ID", async () => {
    const site = await createSite("sqlite");
    const attempts: EndedRun[] = [];
    const failing = (run: EndedRun) => attempts.push(run) && Promise.reject(new Error("The service is down."));
    await leaveRun(site, await site.start(released, failing), "finished");
    await until(() => attempts.length === 2, { what: "both reports" });
    await site.stop();

    await migrate(site.open(current));
    await site.start(current);
    await until(() => site.ends.length === 2, { what: "both reports" });
    const summarize = (ends: EndedRun[]) => ends.map(({ runId, reportId, status }) => [runId, reportId, status]);
    expect(summarize(site.ends)).toEqual(summarize(attempts));
  });

  test("is deleted with the checkpoints of its former records", async () => {
    const site = await createSite("sqlite");
    const old = await site.start(released);
    await leaveRun(site, old, "finished");
    await (await old.graphs.job.submit({ id: "next", steps: [] }, { threadId: "finished", runId: "next" })).result();
    await site.stop();

    const saver = site.open(current);
    await migrate(saver);
    const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() + hourMs } };
    await (
      await (
        await site.start(current)
      ).graphs.job.submit({ id: "last", steps: [] }, { threadId: "finished", runId: "last", user: "mia" })
    ).result();
    expect(await new current.RunExpiry(saver, { ttlMs: 1, ports }).sweep()).toBe(2);
    const checkpoints = await saver.list({ threadId: "finished", limit: 100 });
    expect(new Set(checkpoints.map(({ checkpoint }) => checkpoint.runId))).toEqual(new Set(["last"]));
    for (const prefix of ["resume/", "approver/"]) expect(await saver.listDocuments({ prefix, limit: 1 })).toEqual([]);
  });
});

test("a burst of signals keeps its order, in the store and in an export of release 0.8", {
  timeout: 120_000,
}, async () => {
  const site = await createSite("sqlite");
  const old = await site.start(released);
  const payloads = Array.from({ length: 220 }, (_, index) => String(index));
  await old.graphs.job.submit(
    { id: "burst", steps: ["ask", ...payloads.map(() => "signal" as const)] },
    { runId: "burst" },
  );
  const driver = new Driver(old, "burst", site.log);
  await driver.pauseAt(0);
  for (const payload of payloads) await old.graphs.job.signal("burst", "go", payload, { idempotencyKey: payload });
  const lines = await collect(released.exportThread(site.open(released), "burst"));
  await site.stop();

  await migrate(site.open(current));
  await current.importThread(site.open(current), lines, { threadId: "copy" });
  const { job } = (await site.start(current)).graphs;
  for (const threadId of ["burst", "copy"]) {
    expect(await job.signal(threadId, "go", "again", { idempotencyKey: "150" })).toEqual({ duplicate: true });
    expect(await job.invoke(new current.Command({ resume: "yes" }), { threadId })).toEqual(["yes", ...payloads]);
  }
});

async function leaveRun(site: Site, old: App, id: string): Promise<void> {
  const { steps, leave } = situations[id]!;
  await graphOf(old, id).submit({ id, steps }, { runId: id, user: "mia", metadata: { id } });
  await leave(new Driver(old, id, site.log));
}

/** Returns what release 0.8 shows of the runs when it stops. */
async function leaveRuns(site: Site, names: readonly string[]) {
  const old = await site.start(released);
  await Promise.all(names.map((id) => leaveRun(site, old, id)));
  await until(async () => (await old.runs.get("held-2")).status === "cancelled", { what: "the cancellation" });
  await old.graphs.job.submit({ id: "filler", steps: ["hang"] }, { runId: "filler" });
  await new Driver(old, "filler", site.log).hang();
  for (const id of names.filter((each) => situations[each]!.queue)) {
    const driver = new Driver(old, id, site.log);
    await situations[id]!.queue!(driver);
    await driver.reach("queued");
  }
  const views = await Promise.all([...names, ...otherIds].map((id) => show(old, id)));
  await site.stop();
  return views;
}

async function finishRuns(site: Site, app: App, names: readonly string[]): Promise<void> {
  for (const id of names) {
    const { finish, result, steps } = situations[id]!;
    await finish?.(new Driver(app, id, site.log));
    const outcome = graphOf(app, id).run(id).result();
    if (!result) await expect(outcome, id).rejects.toEqual(errorWith("Cancelled"));
    else {
      expect(await outcome, id).toEqual(result);
      const begun = site.log.filter((line) => line.startsWith(`${id} begins`));
      expect(begun).toEqual([...steps, "end"].map((_, index) => `${id} begins ${index}`));
    }
  }
  expect(site.log.filter((line) => line.startsWith("held-"))).toEqual(["held-1 begins 0", "held-3 begins 0"]);
  const cleanups = names.filter((id) => id.startsWith("cancelled")).map((id) => `${id} cleans up`);
  expect(site.log.filter((line) => line.endsWith("cleans up")).sort()).toEqual(cleanups.sort());
  const reported = names.filter((id) => !["finished", "cancelled", "replaced"].includes(id)).concat("held-1", "held-3");
  const listEnded = () => site.ends.map(({ runId }) => runId);
  await until(() => reported.every((id) => listEnded().includes(id)), { what: () => `more than ${listEnded()}` });
}

async function show(app: App, id: string) {
  const { runId, status, createdAtMs, endedAtMs, user, metadata, error, answer, waiting } = await app.runs.get(id);
  // Release 0.8 had no time for the end of a replaced run.
  const endMs = id === "replaced" ? undefined : endedAtMs;
  return { runId, status, createdAtMs, endMs, user, metadata, code: error?.code, answer, reason: waiting?.reason };
}

/** Leaves out versions and times, which differ between two migrations. */
async function readStore(saver: Saver): Promise<unknown> {
  const runs = (await saver.listRuns({ limit: 1_000 })).map(({ spec, state, active }) => {
    const history = state.history.map(({ atMs: _atMs, ...entry }) => entry);
    return { spec, active, state: { ...state, revision: 0, history } };
  });
  const mail = [];
  for (const threadId of await saver.waits.listThreadsWithMail({ limit: 1_000 }))
    mail.push(...(await saver.waits.readMail(threadId)).messages);
  const prefixes = ["approver/", "held/", "report/", "resume/", "signal/", "timer/", "webhook/"];
  const documents = await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 1_000 })));
  return { runs, mail, keys: documents.flat().map(({ key }) => key) };
}

/** Moves one run along, in either release. */
class Driver {
  readonly app: App;
  readonly #id: string;
  readonly #log: readonly string[];

  constructor(app: App, id: string, log: readonly string[]) {
    this.app = app;
    this.#id = id;
    this.#log = log;
  }

  send(payload: string, idempotencyKey = payload) {
    return graphOf(this.app, this.#id).run(this.#id).signal("go", payload, { idempotencyKey });
  }

  async signal(payload: string): Promise<void> {
    await this.#until("signal");
    await this.send(payload);
  }

  /** Repeating an answer repeats its ID. */
  resume(answer: string) {
    return this.app.runs.resume({
      threadId: this.#id,
      answer,
      runId: `${this.#id}-${answer}`,
      context: { user: "sam" },
    });
  }

  async answer(answer: string): Promise<void> {
    await this.#until("answer");
    await this.resume(answer);
  }

  async pauseAt(step: number): Promise<void> {
    await until(() => this.#log.includes(`${this.#id} begins ${step}`), { what: `step ${step} of ${this.#id}` });
    await this.reach("interrupted");
  }

  hang(): Promise<unknown> {
    return until(() => this.#log.includes(`${this.#id} hangs`), { what: `${this.#id} to hang` });
  }

  reach(status: string): Promise<unknown> {
    return until(async () => (await this.app.runs.get(this.#id)).status === status, {
      what: `${this.#id} to be ${status}`,
    });
  }

  untilHeld(id: string): Promise<unknown> {
    return until(async () => (await this.app.runs.get(id)).waiting?.reason === "thread", { what: `${id} to be held` });
  }

  retry = () => this.app.runs.retry(this.#id);
  cancel = () => this.app.runs.cancel(this.#id);

  submitNext(id: string, whenBusy: "hold" | "enqueue" | "reject") {
    return this.app.graphs.job.submit({ id, steps: [] }, { threadId: this.#id, runId: id, user: "mia", whenBusy });
  }

  #until(reason: string): Promise<unknown> {
    const isWaiting = async () => (await this.app.runs.get(this.#id)).waiting?.reason === reason;
    return until(isWaiting, { what: `${this.#id} to wait for its ${reason}`, timeoutMs: 60_000 });
  }
}

function defineJobs(api: Api, log: string[]) {
  const isOld = api !== current;
  const failed = new Set<string>();
  const perform = (id: string, step: Step, ctx: NodeRunContext) => {
    if (step === "signal") return ctx.waitForSignal("go");
    if (step === "ask") return ctx.interrupt("OK?");
    if (step === "sleep") return ctx.sleep(hourMs);
    return ctx.task(step, async () => {
      if (isOld && step === "hang") await new Promise(() => log.push(`${id} hangs`));
      if (!isOld || step === "hang" || failed.has(id)) return "done";
      failed.add(id);
      throw new Error("The service is down.");
    });
  };
  const body = async ({ id, steps }: { id: string; steps: readonly Step[] }, ctx: NodeRunContext) => {
    const values: unknown[] = [];
    for (const [index, step] of [...steps, undefined].entries()) {
      await ctx.task("begin", () => log.push(`${id} begins ${index}`));
      if (step) values.push(await perform(id, step, ctx));
    }
    return values;
  };
  const cleanup = (_state: unknown, _info: unknown, { runId }: { runId: string }) =>
    void log.push(`${runId} cleans up`);
  return { job: api.workflow("job", body), guarded: api.workflow({ name: "guarded", cleanup }, body) };
}

/** A cleanup handler would keep the other runs from being retried. */
function graphOf(app: App, id: string) {
  return id.startsWith("cancelled") ? app.graphs.guarded : app.graphs.job;
}

async function createSite(kind: string, isEncrypted = false) {
  const cleanup = new AsyncDisposableStack();
  onTestFinished(() => cleanup.disposeAsync());
  const raw: RawStore = await rawStores[kind]!(cleanup);
  const [log, ends]: [string[], EndedRun[]] = [[], []];
  const stops: (() => Promise<void>)[] = [];
  const stop = async () => {
    for (const close of stops.splice(0).reverse()) await close();
  };
  cleanup.defer(stop);
  const open = (api: Api) => {
    const saver = raw.open(api);
    stops.push(() => saver.close());
    return isEncrypted ? api.encrypted(saver, { keys: api.KeyRing.parse(`k1:${btoa("k".repeat(32))}`) }) : saver;
  };
  const start = async (api: Api, onRunEnd = (run: EndedRun): unknown => api === current && ends.push(run)) => {
    const graphs = defineJobs(api, log);
    const options = { graphs, store: open(api), region, slots, takeoverMs: 900, onRunEnd, logger: { log() {} } };
    const app = createReplica(options, api.createApp);
    stops.push(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  return { raw, log, ends, open, start, stop, close: () => cleanup.disposeAsync() };
}
