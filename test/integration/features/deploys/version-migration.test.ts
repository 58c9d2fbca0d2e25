/** Newer versions of a graph read and resume the threads in test/fixtures/threads. */

import { cpSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import {
  type AgentmaticError,
  Annotation,
  Command,
  type CompiledGraph,
  MemorySaver,
  type Migrate,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { decodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { buildUnversioned, buildVersion1, buildVersion3, migrate } from "../../../fixtures/threads/graphs.ts";
import { errorWith, mentioning } from "../../../support/error-matchers.ts";
import { raiseToReleasedFormat } from "../../../support/migrate.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/threads");
let folder = "";
let saver: SqliteSaver;

/** Speeds up the clock, so that an abandoned lease expires quickly. */
const speed = 20;
const ports = {
  ...systemPorts,
  clock: { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() * speed },
  timers: { after: (ms: number, callback: () => void) => systemPorts.timers.after(ms / speed, callback) },
};

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-change-"));
  cpSync(join(fixtures, "threads.db"), join(folder, "threads.db"));
  await raiseToReleasedFormat(join(folder, "threads.db"));
  saver = new SqliteSaver({ path: join(folder, "threads.db") });
  await saver.setup();
});
afterEach(async () => {
  await saver.close();
  await rm(folder, { recursive: true, force: true });
});

type Values = Record<string, unknown> & { log: string[]; count: number };
const valuesOf = async (graph: CompiledGraph, threadId: string) =>
  (await graph.getState({ threadId }))?.values as Values | undefined;
const drafted = ["drafted", "research of x", "research of y", "laid out", "pictures"];

/** Returns a thread's head and all its checkpoints. */
async function dump(threadId: string): Promise<unknown> {
  const all = await saver.list({ threadId, limit: 1_000 });
  return [await saver.head(threadId), all];
}

describe("migrating threads from version 1 through 2 to 3", () => {
  test("migrates renamed, retyped, removed and added channels in the state and history", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    const values = (await valuesOf(graph, "finished"))!;
    expect(Object.keys(values).sort()).toEqual(["count", "log", "tags", "title"]);
    expect(values).toMatchObject({ title: "finished", count: 1, tags: ["new"] });
    expect(values.log.at(-1)).toBe("published");
    for await (const { values: past } of graph.getStateHistory({ threadId: "finished" })) {
      expect(past).toMatchObject({ tags: ["new"] });
      expect(past).not.toHaveProperty("notes");
    }
    const next = (await graph.invoke({ title: "again", log: [] }, { threadId: "finished" })) as unknown as Values;
    expect(next).toMatchObject({ title: "again", count: 4, __interrupt__: [{ value: "fine?" }] });
    const stored = (await saver.get("finished", ""))!.checkpoint;
    expect(decodeBody(stored).version).toBe("3");
    expect(Object.keys(stored.versions).sort()).toEqual(["count", "log", "tags", "title"]);
  });

  test("runs a scheduled node that was renamed", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    expect((await graph.getState({ threadId: "before-publish" }))?.next).toEqual(["release"]);
    const end = (await graph.invoke(null, { threadId: "before-publish" })) as unknown as Values;
    expect([end.log.at(-1), end.count]).toEqual(["released", 2]);
  });

  test("resumes a pending interrupt", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    const state = (await graph.getState({ threadId: "asked" }))!;
    expect([state.next, state.interrupts]).toMatchObject([["review"], [{ value: "fine?" }]]);
    const answer = new Command({ resume: { [state.interrupts[0]!.id]: "yes" } });
    const asked = (await graph.invoke(answer, { threadId: "asked" })) as unknown as Values;
    expect(asked).toMatchObject({ log: [...drafted, "review: yes"], count: 1 });
    const end = (await graph.invoke(new Command({ resume: "no" }), { threadId: "asked" })) as unknown as Values;
    expect(end.log.slice(-2)).toEqual(["checked: no", "released"]);
  });

  test("resumes an interrupt in a subgraph that also changed", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    const deep = await graph.getState({ threadId: "asked-inside" }, { subgraphs: true });
    expect(deep?.tasks[0]?.state).toMatchObject({ values: { log: [...drafted, "review: yes"] }, next: ["ask"] });
    const end = await graph.invoke(new Command({ resume: "sure" }), { threadId: "asked-inside" });
    expect((end as unknown as Values).log.slice(-2)).toEqual(["checked: sure", "released"]);
  });

  test("continues pending Send tasks and a partly completed join", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    const called = (await graph.invoke(null, { threadId: "calls-due" })) as unknown as Values;
    expect(called.log).toEqual(drafted);
    const joined = (await graph.invoke(null, { threadId: "pictures-due" })) as unknown as Values;
    expect(joined).toMatchObject({ log: drafted, __interrupt__: [{ value: "fine?" }] });
    expect(decodeBody((await saver.get("half-joined", ""))!.checkpoint).joins).toEqual({
      "layout+pictures>review": ["layout"],
    });
    const half = (await graph.invoke(null, { threadId: "half-joined" })) as unknown as Values;
    expect(half.__interrupt__).toMatchObject([{ value: "fine?" }]);
  });

  test("migrates a long list that is stored as deltas", async () => {
    const before = (await saver.get("long", ""))!.checkpoint;
    expect(before.deltas).toHaveProperty("notes");
    const graph = buildVersion3({ checkpointer: saver });
    const log = (await valuesOf(graph, "long"))!.log;
    expect([log.length, log[0]!.slice(0, 6), log.at(-1)]).toEqual([105, "note 0", "more 4"]);
    await graph.invoke(null, { threadId: "long" });
    expect((await valuesOf(graph, "long"))!.log).toEqual([...log, "released"]);
  });

  test("updates, forks and branches from old checkpoints", async () => {
    const graph = buildVersion3({ checkpointer: saver });
    await graph.updateState({ threadId: "before-publish" }, { tags: ["edited"] }, "check");
    expect(await graph.getState({ threadId: "before-publish" })).toMatchObject({
      values: { tags: ["edited"], count: 1 },
      next: ["release"],
    });
    const history = [];
    for await (const snapshot of graph.getStateHistory({ threadId: "finished" })) history.push(snapshot);
    const old = history.find(({ next }) => next[0] === "release")!;
    expect(((await graph.invoke(null, old.config)) as unknown as Values).log.at(-1)).toBe("released");
    await graph.branch(old.config, "branch");
    expect(((await graph.invoke(null, { threadId: "branch" })) as unknown as Values).log.at(-1)).toBe("released");
  });

  test("applies only the last migration to a version 2 thread", async () => {
    const from: string[] = [];
    const watched: Migrate = (stored, versions) => {
      from.push(`${versions.from} to ${versions.to}`);
      return migrate(stored, versions);
    };
    const graph = buildVersion3({ checkpointer: saver, migrate: watched });
    expect(await valuesOf(graph, "second")).toMatchObject({ count: 2, log: ["drafted"] });
    expect(new Set(from)).toEqual(new Set(["2 to 3"]));
    expect(((await graph.invoke(null, { threadId: "second" })) as unknown as Values).log).toEqual([
      "drafted",
      "released",
    ]);
  });
});

describe("a crashed run of the old version", () => {
  test("is resumed with a migration, repeating its uncommitted tasks with the same keys", async () => {
    const keys: string[] = [];
    const graph = buildVersion3({
      checkpointer: saver,
      ports,
      onNode: ({ idempotencyKey }) => keys.push(idempotencyKey),
    });
    const end = (await graph.invoke({ title: "next", log: [] }, { threadId: "in-flight" })) as unknown as Values;
    expect((await saver.getRun("in-flight-0"))?.state).toMatchObject({ status: "cancelled", attempt: 2 });
    expect(keys.slice(0, 2).sort()).toEqual(["in-flight/in-flight-0.2|layout", "in-flight/in-flight-0.2|pictures"]);
    expect(end).toMatchObject({ title: "next", log: [...drafted, ...drafted] });
  });

  test("blocks the thread without a migration, and the error names both versions", async () => {
    const before = await dump("in-flight");
    const { plan } = buildVersion3({ checkpointer: saver });
    const graph = buildVersion3({ checkpointer: saver, ports, migrate: undefined as never });
    const error = (await graph.invoke({ title: "next" }, { threadId: "in-flight" }).catch((thrown) => thrown)) as Error;
    expect(error).toMatchObject({ code: "FailedPrecondition" });
    expect(error.message).toEqual(mentioning("in-flight-0", "paper", 1, 3));
    expect(await dump("in-flight")).toEqual(before);
    expect(plan.version).toBe("3");
    // The deadline is on the wall clock, which stands still until the takeover because a pause of this process delays that.
    let wallMs = Date.now();
    const clock = { ...ports.clock, wallMs: () => wallMs };
    const old = buildVersion1({ checkpointer: saver, ports: { ...ports, clock } });
    // The original version can still take over the run.
    const waiting = old.invoke({ title: "next", hang: false }, { threadId: "in-flight", timeout: 2_000 });
    const readAttempt = async () => (await saver.getRun("in-flight-0"))?.state.attempt;
    await expect.poll(readAttempt).toBe(2);
    wallMs += 2_000;
    await expect(waiting).rejects.toMatchObject({ code: "DeadlineExceeded" });
    expect(await readAttempt()).toBe(2);
  });

  test("waits for a worker of its version on a cluster, which rejects outdated clients", async () => {
    const plans = {
      old: buildVersion1({ checkpointer: saver }).plan,
      new: buildVersion3({ checkpointer: saver }).plan,
    };
    await using cluster = await InProcessCluster.start([plans.new], { workers: 1, saver: () => saver });
    const remote = cluster.bind(buildVersion3({ checkpointer: saver }));
    // The worker migrates idle threads.
    const end = (await remote.invoke(null, { threadId: "before-publish" })) as unknown as Values;
    expect(end.log.at(-1)).toBe("released");
    const stale = cluster.bind(buildVersion1({ checkpointer: saver }));
    const error = (await stale
      .invoke({ title: "x" }, { threadId: "new" })
      .catch((thrown) => thrown)) as AgentmaticError;
    expect(error).toMatchObject({ code: "FailedPrecondition", message: mentioning("paper", 1, 3) });
    const handle = await cluster.coordinator.join("in-flight-0");
    handle.end.catch(() => undefined);
    expect((await saver.getRun("in-flight-0"))?.state.status).toBe("running");
  });
});

describe("migrations that fail", () => {
  const broken: [what: string, migrate: unknown, identifiers: string[]][] = [
    [
      "throws",
      () => {
        throw new Error("no way back");
      },
      ["no way back"],
    ],
    ["returns nothing", () => undefined, ["values", "next"]],
    ["returns null values", () => ({ values: null, next: [] }), ["values", "next"]],
    ["returns next as a string", (stored: object) => ({ ...stored, values: {}, next: "release" }), ["values", "next"]],
    ["returns a promise", async (stored: object) => stored, ["values", "next"]],
    ["returns a promise that rejects", async () => Promise.reject(new Error("late")), ["values", "next"]],
    ["keeps a removed channel", (stored: object) => stored, ["values.notes"]],
    ["keeps a removed node", ({ next }: { next: string[] }) => ({ values: {}, next }), ["publish"]],
    ["returns invalid sends", ({ next: _n }: { next: string[] }) => ({ values: {}, next: [], sends: [1] }), ["sends"]],
    ["keeps a removed join", () => ({ values: {}, next: [], joins: { "a+b>c": ["a"] } }), ["joins", "a+b>c"]],
  ];

  test.each(broken)(
    "rejects a migration that %s, and leaves the thread unchanged",
    async (_what, migration, identifiers) => {
      const before = await dump("before-publish");
      const graph = buildVersion3({ checkpointer: saver, migrate: migration as Migrate });
      const config = { threadId: "before-publish" };
      for (const call of [
        () => graph.getState(config),
        () => graph.invoke(null, config),
        () => graph.invoke({ title: "x" }, config),
        () => graph.updateState(config, { title: "x" }, "check"),
        () => graph.branch(config, "other"),
      ]) {
        const error = (await call().catch((thrown: unknown) => thrown)) as AgentmaticError;
        expect(error.code, String(error)).toBe("FailedPrecondition");
        expect(error.message).toEqual(mentioning("paper", 1, 3, ...identifiers));
      }
      const [head, all] = (await dump("before-publish")) as [{ checkpointId: string }, unknown[]];
      expect([head.checkpointId, all]).toEqual([
        (before as [{ checkpointId: string }])[0].checkpointId,
        (before as unknown[])[1],
      ]);
      const fine = buildVersion3({ checkpointer: saver });
      expect(((await fine.invoke(null, config)) as unknown as Values).log.at(-1)).toBe("released");
    },
  );

  test("rejects an unserializable result with its path, and leaves the thread unchanged", async () => {
    const graph = buildVersion3({
      checkpointer: saver,
      migrate: (stored, versions) => {
        const { values, ...rest } = migrate(stored, versions);
        return { ...rest, values: { ...values, tags: [() => "a function"] } };
      },
    });
    const before = await dump("before-publish");
    await expect(graph.invoke(null, { threadId: "before-publish" })).rejects.toThrow(
      errorWith("StateNotSerializable", { path: "tags[0]" }),
    );
    expect(((await dump("before-publish")) as unknown[])[1]).toEqual((before as unknown[])[1]);
  });
});

describe("without a migration", () => {
  const saverOf = () => new MemorySaver();
  const build = (checkpointer: MemorySaver, ...more: string[]) => {
    const extra = Object.fromEntries(
      more.map((name) => [name, Annotation<string>({ reducer: (_a, b) => b, default: () => `default of ${name}` })]),
    );
    return new StateGraph({ kept: Annotation<string>, ...extra })
      .addNode("node", () => ({ kept: "kept" }))
      .addEdge(START, "node")
      .compile({ name: "g", checkpointer }) as unknown as CompiledGraph;
  };

  test("added channels have their defaults, removed ones are left out, and nothing else changes", async () => {
    const checkpointer = saverOf();
    await build(checkpointer, "old").invoke({}, { threadId: "t" });
    // Both changes in one deploy would look like a rename.
    expect(await build(checkpointer).invoke({}, { threadId: "t" })).toEqual({ kept: "kept" });
    const now = build(checkpointer, "added");
    expect((await now.getState({ threadId: "t" }))?.values).toEqual({ kept: "kept", added: "default of added" });
    expect(await now.invoke({}, { threadId: "t" })).toEqual({ kept: "kept", added: "default of added" });
  });

  test("refuses to resume a thread of an earlier release after a channel was renamed", async () => {
    const graph = buildVersion3({ checkpointer: saver, migrate: undefined as never });
    const refusal = { code: "FailedPrecondition", details: { reason: "channel-replaced" } };
    await expect(graph.invoke(null, { threadId: "before-publish" })).rejects.toMatchObject(refusal);
  });

  test("reads the state but fails to resume if a scheduled node was removed", async () => {
    const graph = new StateGraph({ title: Annotation<string> })
      .addNode("release", () => ({}))
      .addEdge(START, "release")
      .compile({ name: "paper", version: "3", checkpointer: saver });
    expect((await graph.getState({ threadId: "before-publish" }))?.next).toEqual(["publish"]);
    await expect(graph.invoke(null, { threadId: "before-publish" })).rejects.toMatchObject({
      code: "FailedPrecondition",
      details: { node: "publish" },
      message: mentioning("paper", 3),
    });
  });
});

describe("the default version hash", () => {
  const version = async () => decodeBody((await saver.get("hashed", ""))!.checkpoint).version;

  test("matches the one stored in the fixture", async () => {
    const { plan } = buildUnversioned({ checkpointer: saver });
    expect(plan.version).toMatch(/^h-[0-9a-f]{16}$/);
    expect(await version()).toBe(plan.version);
  });

  test.each(runtimes().map((runtime) => [runtime.name, runtime] as const))(
    "is the same in a separate %s process",
    async (_name, runtime) => {
      const { cmd, args } = runtime.command([join(fixtures, "version.ts")]);
      const { output } = await run(cmd, args, { timeoutMs: 25_000 });
      expect(/^version (\S+)$/m.exec(output)?.[1], output).toBe(await version());
    },
  );
});
