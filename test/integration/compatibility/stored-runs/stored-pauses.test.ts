// @tier integration
// @isolate loads release 0.8 of the package
/** Release 0.8 stores each pause, wake-up, answer and retry as a record of its own. The migration leaves one record for each run. */
import { Annotation, interrupt, START, StateGraph } from "@langchain/langgraph";
import { describe, expect, test } from "vitest";
import type { EndedRun } from "../../../../adapters/app/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { migrateStore } from "../../../../src/upgrade/migrate-store.ts";
import { runMigrationSteps } from "../../../../src/upgrade/run-migration-steps.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { migrateWithStop, stopAfter, stopped } from "../../../support/faults/stop-after.ts";
import { migrate } from "../../../support/migrate.ts";
import { sampled, scaled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import {
  type Api,
  type App,
  createSite,
  current,
  Driver,
  graphOf,
  hourMs,
  released,
  type Site,
  type Step,
} from "../upgraded-site.ts";

interface Situation {
  readonly steps: readonly Step[];
  /** Takes the run to the state in which release 0.8 leaves it. */
  readonly leave: (old: Driver) => Promise<unknown>;
  /** Continues the run once the worker has no free slot, so that its next record stays queued. */
  readonly queue?: (old: Driver) => Promise<unknown>;
  /** The run's status after `queue`. Default: queued. */
  readonly queuedAs?: string;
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
  withdrawn: {
    steps: ["ask"],
    leave: (old) => old.pauseAt(0),
    queue: (old) => old.resume("a").then(() => old.app.runs.cancel("withdrawn-a")),
    queuedAs: "cancelled",
    finish: (run) => run.resume("b"),
    result: ["b"],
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

    await migrateWithStop(site.open(current, false), {
      salt: stores.indexOf(options),
      maxWrites: 50,
      wrap: site.wrap,
    });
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
  test.each([false, true])(
    "keeps each wait's start, failure and erasable approver (encrypted: %s)",
    async (encrypts) => {
      const site = await createSite("sqlite", encrypts);
      const readWaits = async (app: App) =>
        (await app.runs.getTimeline({ runId: "finished" })).segments.map(({ status, startMs, answer, failure }) => ({
          status,
          startMs,
          failure,
          answer,
        }));
      const old = await site.start(released);
      await leaveRun(site, old, "finished");
      const waits = await readWaits(old);
      for (const text of ["sam", "service is down"]) expect(JSON.stringify(waits)).toContain(text);
      await site.stop();

      await migrate(site.open(current));
      const app = await site.start(current);
      expect(await readWaits(app)).toEqual(waits);
      const stored = await site.open(current, false).getRun("finished");
      expect(JSON.stringify(stored!.state).includes("service is down")).toBe(!encrypts);
      await current.erase(site.open(current), { user: "sam" });
      expect(JSON.stringify([await readWaits(app), await app.runs.get("finished")])).not.toContain("sam");
    },
  );

  test("has an ending that was not delivered reported under the same ID", async () => {
    const site = await createSite("sqlite");
    const attempts: EndedRun[] = [];
    const failing = (run: EndedRun) => attempts.push(run) && Promise.reject(new Error("The service is down."));
    await leaveRun(site, await site.start(released, { onRunEnd: failing }), "finished");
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

describe("after release 0.8 has been killed", () => {
  test.each(["signal", "ask"] as const)(
    "a graph that has got past its %s continues in its later step",
    async (wait) => {
      const site = await createSite("sqlite");
      const old = await site.start(released);
      await old.graphs.staged.submit({ wait }, { runId: "staged", threadId: "staged" });
      const driver = new Driver(old, "staged", site.log);
      await (wait === "ask" ? driver.answer("a") : driver.signal("a"));
      await driver.hang();
      await site.kill();

      await migrate(site.open(current));
      const app = await site.start(current);
      await new Driver(app, "staged", site.log).answer("b");
      expect(await app.graphs.staged.run("staged").result()).toEqual({ wait, first: "a", last: "b" });
      expect(site.log).toEqual(["staged prepares", "staged charges", "staged hangs", "staged ships"]);
      const states = await app.runs.getHistory({ threadId: "staged" });
      const { threadId } = await app.runs.fork({ threadId: "staged", checkpointId: states[1]!.checkpointId });
      expect((await app.runs.getState({ threadId })).values).toEqual({ wait, first: "a" });
    },
  );

  test("workflows continue in the wake-up, answer or retry that was executing", async () => {
    const site = await createSite("sqlite");
    const names = Object.keys(situations).filter((id) => id.endsWith("running"));
    const old = await site.start(released);
    await Promise.all(names.map((id) => leaveRun(site, old, id)));
    await site.kill();

    await migrate(site.open(current));
    const app = await site.start(current);
    for (const id of names) await finishRun(site, app, id);
  });

  test.each(["dead", "cancelled"])("the cleanup of a %s run continues behind its finished task", async (status) => {
    const site = await createSite("sqlite");
    const id = "slow-cleanup";
    let old = await site.start(released);
    const steps = ["signal", status === "dead" ? "hang" : "sleep"] as const;
    await old.runs.submit({ graph: "guarded", input: { id, steps }, runId: id, threadId: id, maxAttempts: 1 });
    await new Driver(old, id, site.log).signal("a");
    const isCleaningUp = () => site.log.includes(`${id} refunds`);
    if (status === "cancelled") await new Driver(old, id, site.log).pauseAt(1).then(() => old.runs.cancel(id));
    // Only an attempt that stores nothing counts towards a dead letter.
    for (let attempts = 1; status === "dead" && !isCleaningUp(); attempts++) {
      const hasHung = () => site.log.filter((line) => line.endsWith("hangs")).length >= attempts;
      await until(() => hasHung() || isCleaningUp(), { what: `attempt ${attempts}` });
      if (hasHung()) old = await site.kill().then(() => site.start(released));
    }
    await until(isCleaningUp, { what: "the cleanup" });
    await site.kill();
    site.log.length = 0;

    await migrate(site.open(current));
    const app = await site.start(current);
    await until(() => site.ends.length > 0, { what: "the run's report" });
    await new Driver(app, id, site.log).reach(status);
    expect(site.log).toEqual([`${id} refunds`, `${id} cleans up`]);
    expect(site.ends).toMatchObject([{ runId: id, status }]);
  });
});

test.each(["sleep", "halt"] as const)("a cancellation from another region ends the run at its %s", async (step) => {
  const site = await createSite("sqlite");
  const id = "cancelled-abroad";
  const old = await site.start(released);
  await old.graphs.guarded.submit({ id, steps: [step] }, { runId: id, residency: "eu" });
  await new Driver(old, id, site.log).reach(step === "halt" ? "failed" : "interrupted");
  await site.stop();
  await (await site.start(released, { region: "us-east-1" })).runs.cancel(id);
  await site.stop();
  expect(await site.open(released).listRuns({ limit: 10 })).toHaveLength(1);

  await migrate(site.open(current));
  await new Driver(await site.start(current), id, site.log).reach("cancelled");
  expect(site.log).toEqual([`${id} begins 0`, `${id} cleans up`]);
});

test("undelivered webhooks keep their IDs, and no delivered one is repeated", { timeout: 120_000 }, async () => {
  const site = await createSite("sqlite");
  const [refused, delivered]: [string[], string[]] = [[], []];
  const receive = (accepts: (path: string) => boolean) => ({
    secret: `whsec_${btoa("s".repeat(32))}`,
    hosts: ["hooks.example.com"],
    fetch: async (url: unknown, init?: RequestInit) => {
      const [path, { type }] = [new URL(String(url)).pathname.slice(1), JSON.parse(String(init!.body))];
      (accepts(path) ? delivered : refused).push(`${path} ${type} ${new Headers(init!.headers).get("webhook-id")}`);
      return new Response(null, { status: accepts(path) ? 200 : 503 });
    },
  });
  const old = await site.start(released, { webhooks: receive((path) => path === "reported") });
  const plans = { ended: ["ask"], paused: ["ask", "ask"], reported: ["ask", "ask"], busy: ["ask", "hang"] } as const;
  const expected = [
    "ended run.succeeded ended-a",
    "paused run.interrupted paused-a",
    "replaced run.cancelled replaced~replaced",
  ];
  for (const [id, steps] of Object.entries({ ...plans, replaced: ["ask"] })) {
    const webhook = `https://hooks.example.com/${id}`;
    await old.runs.submit({ graph: "job", input: { id, steps }, runId: id, threadId: id, webhook });
    await until(() => [...refused, ...delivered].includes(`${id} run.interrupted ${id}`), { what: `${id}'s pause` });
    const driver = new Driver(old, id, site.log);
    if (id !== "replaced") await driver.answer("a");
  }
  await old.runs.submit({ graph: "job", input: { id: "next", steps: [] }, threadId: "replaced" });
  const oldStore = site.open(released);
  const isPending = async () => (await oldStore.getDocument("webhook/reported-a")) !== undefined;
  const hasTried = () => expected.every((line) => refused.includes(line)) && delivered.length === 2;
  await until(async () => hasTried() && !(await isPending()), {
    what: () => `${expected.filter((line) => !refused.includes(line))}, after ${delivered}`,
  });
  await new Driver(old, "busy", site.log).hang();
  await site.stop();
  const earlier = delivered.splice(0);

  const newStore = site.open(current);
  await migrate(newStore);
  // The next attempts are due by then.
  const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() + hourMs } };
  const app = await site.start(current, { webhooks: receive(() => true), ports });
  await until(() => delivered.length >= 4, { what: () => `more than ${delivered}` });
  expect(delivered.toSorted()).toEqual([expect.stringMatching(/^busy run.succeeded/), ...expected]);
  for (const id of ["paused", "reported"]) await new Driver(app, id, site.log).answer("b");
  const isDone = async () => (await newStore.listDocuments({ prefix: "webhook/", limit: 1 })).length === 0;
  await until(isDone, { what: "the last webhooks" });
  expect(delivered.slice(4).map((line) => line.split(" ")[1])).toEqual(["run.succeeded", "run.succeeded"]);
  expect(new Set([...earlier, ...delivered].map((line) => line.split(" ")[2])).size).toBe(8);
});

describe("a LangGraph.js graph behind the LangGraph API", { timeout: 120_000 }, () => {
  const State = Annotation.Root({
    hangsIn: Annotation<string>,
    answers: Annotation<string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] }),
  });

  function serve(site: Site, api: Api) {
    const step = async (name: string, { hangsIn }: typeof State.State) => {
      site.log.push(name);
      if (api === released && hangsIn === name) await new Promise(() => {});
    };
    const graph = new StateGraph(State)
      .addNode("first", async (state) => {
        const answer = interrupt("first?");
        await step("first", state);
        return { answers: [answer] };
      })
      .addNode("work", (state) => step("work", state).then(() => ({})))
      .addNode("second", () => ({ answers: [interrupt("second?"), interrupt("third?")] }))
      .addEdge(START, "first")
      .addEdge("first", "work")
      .addEdge("work", "second")
      .compile();
    return site.serve(api, api.fromLangGraph(graph, { name: "graph" }));
  }

  async function askAndAnswer(site: Site, hangsIn = "") {
    const client = await serve(site, released);
    const { thread_id: threadId } = await client.threads.create();
    await client.runs.wait(threadId, "graph", { input: { hangsIn }, metadata: { request: "input" } });
    const answer = await client.runs.create(threadId, "graph", {
      command: { resume: "a" },
      metadata: { request: "a" },
    });
    if (hangsIn) await until(() => site.log.includes(hangsIn), { what: hangsIn });
    else await client.runs.join(threadId, answer.run_id);
    return { client, threadId, answerId: answer.run_id };
  }

  test.each(["first", "work"])("applies an answer once that was killed in the node %s", async (node) => {
    const site = await createSite("sqlite");
    const { threadId, answerId } = await askAndAnswer(site, node);
    await site.kill();
    site.log.length = 0;

    await migrate(site.open(current));
    const { runs } = await serve(site, current);
    expect(await runs.join(threadId, answerId)).toMatchObject({ answers: ["a"] });
    await runs.wait(threadId, "graph", { command: { resume: "b" } });
    expect(await runs.wait(threadId, "graph", { command: { resume: "c" } })).toMatchObject({
      answers: ["a", "b", "c"],
    });
    expect(site.log).toEqual(node === "first" ? ["first", "work"] : ["work"]);
  });

  test("shows each migrated resume as a run", async () => {
    const site = await createSite("sqlite");
    const { client, threadId, answerId } = await askAndAnswer(site);
    await client.runs.wait(threadId, "graph", { command: { resume: "b" }, metadata: { request: "b" } });
    const read = async ({ runs, threads }: typeof client) => ({
      runs: (await runs.list(threadId)).map(({ updated_at: _, ...run }) => run),
      answer: (await runs.get(threadId, answerId)).status,
      status: (await threads.get(threadId)).status,
      writers: (await threads.getHistory(threadId)).map(({ metadata }) => metadata?.run_id),
    });
    const before = await read(client);
    expect(before.runs).toHaveLength(3);
    await site.stop();

    await migrate(site.open(current));
    const upgraded = await serve(site, current);
    expect(await read(upgraded)).toEqual(before);
    const last = await upgraded.runs.wait(threadId, "graph", { command: { resume: "c" } });
    expect(last).toMatchObject({ answers: ["a", "b", "c"] });
    expect((await read(upgraded)).runs.slice(1)).toEqual(before.runs);
  });

  test("takes another answer after one that a client has stopped", async () => {
    const site = await createSite("sqlite");
    const { client, threadId, answerId } = await askAndAnswer(site, "first");
    await client.runs.cancel(threadId, answerId, true);
    await site.stop();

    await migrate(site.open(current));
    const { runs } = await serve(site, current);
    expect(await runs.wait(threadId, "graph", { command: { resume: "z" } })).toMatchObject({ answers: { length: 1 } });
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
  // Release 0.8 may need a slot to hold the remaining runs again.
  for (const id of ["held-1", "held-3"]) await new Driver(old, "holds", site.log).untilHeld(id);
  await old.graphs.job.submit({ id: "filler", steps: ["hang"] }, { runId: "filler" });
  await new Driver(old, "filler", site.log).hang();
  for (const id of names.filter((each) => situations[each]!.queue)) {
    const driver = new Driver(old, id, site.log);
    await situations[id]!.queue!(driver);
    await driver.reach(situations[id]!.queuedAs ?? "queued");
  }
  const views = await Promise.all([...names, ...otherIds].map((id) => show(old, id)));
  await site.stop();
  return views;
}

async function finishRun(site: Site, app: App, id: string): Promise<void> {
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

async function finishRuns(site: Site, app: App, names: readonly string[]): Promise<void> {
  for (const id of names) await finishRun(site, app, id);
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
