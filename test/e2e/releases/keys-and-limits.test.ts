// @isolate loads another release of the package
/** Lines share keys and limits with the runs and processes of release 0.7. `killed-replicas.test.ts` adds real processes. */
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import type { NodeRunContext } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { markEarlierReleasesStopped } from "../../../src/run/versions/graph-version-catalog.ts";
import { type AppApi, loadAppApi } from "../../integration/compatibility/steps-in-flight.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { createReplica } from "../../support/replica.ts";
import { until } from "../../support/wait.ts";

const [current, previous] = await Promise.all([loadAppApi(root), loadAppApi(checkoutRelease("0.7.0"))]);
const kinds = ["keyed", "limited", "both"] as const;

interface Job {
  readonly id: string;
  /** Waits for the signal `go`. */
  readonly waits?: boolean;
  /** Fails in its first execution. */
  readonly fails?: boolean;
  /** Runs as a child of the limited workflow, after the wait. */
  readonly child?: Job;
}

describe.each(["mixed", "finished"])("in a %s upgrade", (mode) => {
  const upgrade = async (site: Site, old: App) => {
    await old.close();
    if (mode === "finished") await markEarlierReleasesStopped(site.store, systemPorts.ids);
    return await site.start(current);
  };

  test.each(kinds)("the stored runs of a %s workflow go first, in their order", async (kind) => {
    const site = createSite();
    const old = await site.start(previous);
    await site.submitAndPause(old, kind, "paused");
    await old.graphs[kind].submit({ id: "next" }, { runId: "next" });
    await until(async () => (await old.runs.get("next")).waiting, { what: "the next run to wait" });

    const app = await upgrade(site, old);
    if (kind === "limited") await site.waitUntilInLine("next");
    await app.graphs[kind].submit({ id: "new" }, { runId: "new" });
    await site.waitUntilInLine("new");
    await app.graphs[kind].run("paused").signal("go");
    await app.graphs[kind].run("new").result();
    expect(site.spans()).toEqual(inTurn("paused", "next", "new"));
    if (mode === "finished") await until(async () => (await site.listQuotas()).length === 0, { what: "no quota" });
  });

  test("a stored holder's child does not wait behind a run that waits for that holder", async () => {
    const site = createSite();
    const old = await site.start(previous);
    await site.submitAndPause(old, "limited", "parent", { child: { id: "child" } });

    const app = await upgrade(site, old);
    await app.graphs.limited.submit({ id: "new" }, { runId: "new" });
    await site.waitUntilInLine("new");
    await app.graphs.limited.run("parent").signal("go");
    await app.graphs.limited.run("new").result();
    expect(site.spans()).toEqual(["begin parent", ...inTurn("child"), "end parent", ...inTurn("new")]);
  });

  test("a stored run can be retried only while its key is free", async () => {
    const site = createSite();
    const old = await site.start(previous);
    const failing = await old.graphs.keyed.submit({ id: "failed", fails: true }, { runId: "failed" });
    await expect(failing.result()).rejects.toThrow();

    const app = await upgrade(site, old);
    await site.submitAndPause(app, "keyed", "new");
    const retry = () => app.graphs.keyed.run("failed").retry();
    await expect(retry()).rejects.toEqual(errorWith("ThreadBusy"));
    await app.graphs.keyed.run("new").signal("go");
    await until(
      () =>
        retry().then(
          () => true,
          () => false,
        ),
      { what: "the key to be free" },
    );
    await app.graphs.keyed.run("failed").result();
    expect(site.spans()).toEqual(["begin failed", ...inTurn("new"), "end failed"]);
  });
});

test("`reject`, `join` and `interrupt` see a stored run of the key", async () => {
  const site = createSite();
  const old = await site.start(previous);
  await site.submitAndPause(old, "keyed", "paused");
  await old.graphs.keyed.submit({ id: "held" }, { runId: "held" });
  await old.close();

  const { keyed } = (await site.start(current)).graphs;
  await expect(keyed.submit({ id: "rejected" }, { whenBusy: "reject" })).rejects.toEqual(errorWith("ThreadBusy"));
  expect((await keyed.submit({ id: "joined" }, { whenBusy: "join" })).id).toBe("paused");
  await (await keyed.submit({ id: "new" }, { whenBusy: "interrupt" })).result();
  for (const id of ["paused", "held"]) await expect(keyed.run(id).result()).rejects.toEqual(errorWith("Cancelled"));
  expect(site.spans()).toEqual(["begin paused", ...inTurn("new")]);
});

test("cancelling a key ends the runs of both releases, and names no placeholder", async () => {
  const site = createSite();
  const [old, app] = [await site.start(previous), await site.start(current)];
  await site.submitAndPause(app, "keyed", "new");
  await old.graphs.keyed.submit({ id: "old", waits: true }, { runId: "old" });
  expect((await app.graphs.keyed.cancel({ key: "account" })).sort()).toEqual(["new", "old"]);
});

test.each(kinds)(
  "the previous release waits for the holder of a %s workflow, and hands its wake-up over",
  async (kind) => {
    const site = createSite();
    const [old, app] = [await site.start(previous), await site.start(current)];
    await site.submitAndPause(app, kind, "new");
    await old.graphs[kind].submit({ id: "old" }, { runId: "old" });
    await until(async () => (await old.runs.get("old")).waiting, { what: "the old run to wait" });
    await old.runs.signal({ threadId: "new", name: "go" });
    await old.graphs[kind].run("old").result();
    expect(site.spans()).toEqual(inTurn("new", "old"));
    expect(site.log).toContain("end new on current");
  },
);

test.each(kinds)("after a rollback, a %s run that waits in a line needs this release", async (kind) => {
  const site = createSite();
  const app = await site.start(current);
  await site.submitAndPause(app, kind, "holder");
  await app.graphs[kind].submit({ id: "waiting" }, { runId: "waiting" });
  await app.close();

  const old = await site.start(previous);
  const explainsWait = async () => (await old.runs.get("waiting")).waiting?.message.includes("agentmatic-0.8-line");
  await until(explainsWait, { what: "the previous release to adopt the run" });
  await (await site.start(current)).graphs[kind].run("holder").signal("go");
  await old.runs.wait("waiting");
  expect(site.log).toEqual(inTurn("holder", "waiting").map((line) => `${line} on current`));
});

test("after a rollback, cancelling its placeholder frees the key of a run that the previous release cannot finish", async () => {
  const site = createSite();
  await (await site.start(previous)).close();
  const app = await site.start(current);
  await site.submitAndPause(app, "keyed", "stranded");
  await app.close();

  const {
    runs,
    graphs: { keyed },
  } = await site.start(previous);
  await expect(keyed.submit({ id: "stranded", waits: true }, { runId: "stranded" })).rejects.toEqual(
    errorWith("AlreadyExists"),
  );
  const blocked = await keyed.submit({ id: "old" });
  await runs.cancel((await runs.get(blocked.id)).waiting!.blockedBy![0]!.runId);
  await blocked.result();
  expect(site.spans()).toEqual(["begin stranded", ...inTurn("old")]);
});

test("the write that admits a run also keeps it from the previous release", async () => {
  const site = createSite();
  const app = await site.start(current);
  await app.graphs.keyed.submit({ id: "first" }, { runId: "first" });
  const { spec } = (await site.store.getRun("first"))!;
  const copy = { ...spec, runId: "copy", threadId: "copy" };
  const { record } = await site.store.admit({ spec: copy, coordinator: null, whenBusy: "reject" });
  expect(record.state.history.at(-1)?.needs).toEqual(["patch:keyed:agentmatic-0.8-line"]);
});

test("a store that only this release has used gets no placeholder, quota or heartbeat", async () => {
  const site = createSite();
  const app = await site.start(current);
  await site.submitAndPause(app, "both", "holder");
  expect((await site.store.listRuns({ limit: 10 })).map(({ spec }) => spec.runId)).toEqual(["holder"]);
  expect(await site.listQuotas()).toEqual([]);
  expect((await site.store.members()).map(({ id }) => id)).not.toContain("line");
});

type Site = ReturnType<typeof createSite>;
type App = Awaited<ReturnType<Site["start"]>>;

function createSite() {
  const path = join(createProject({}), "store.db");
  const store = new current.SqliteSaver({ path });
  onTestFinished(() => store.close());
  const log: string[] = [];
  const start = async (api: AppApi) => {
    const graphs = defineJobs(api, log);
    const app = createReplica(
      { graphs, store: `sqlite:${path}`, takeoverMs: 900, logger: { log() {} } },
      api.createApp,
    );
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  return {
    store,
    log,
    start,
    spans: () => log.map((line) => line.split(" on ")[0]),
    listQuotas: () => store.listDocuments({ prefix: "quota/", limit: 10 }),
    async submitAndPause(app: Awaited<ReturnType<typeof start>>, kind: (typeof kinds)[number], id: string, more = {}) {
      await app.graphs[kind].submit({ id, waits: true, ...more }, { runId: id });
      await until(async () => (await app.runs.get(id)).waiting?.reason === "signal", { what: `${id} to pause` });
    },
    waitUntilInLine: (id: string) =>
      until(async () => (await store.getRun(id))?.state.coordinator === "line", { what: `${id} to wait in a line` }),
  };
}

function defineJobs(api: AppApi, log: string[]) {
  const release = api === current ? "current" : "previous";
  const body = async ({ id, waits, fails, child }: Job, ctx: NodeRunContext): Promise<void> => {
    await ctx.task("begin", () => log.push(`begin ${id} on ${release}`));
    if (waits) await ctx.waitForSignal("go");
    if (child) await ctx.runChild(limited, child);
    await ctx.task("end", () => {
      if (fails && release === "previous") throw new Error("The service is down.");
      log.push(`end ${id} on ${release}`);
    });
  };
  const key = () => "account";
  const limited = api.workflow({ name: "limited", concurrency: 1 }, body);
  const keyed = api.workflow({ name: "keyed", key }, body);
  return { keyed, limited, both: api.workflow({ name: "both", key, concurrency: 1 }, body) };
}

function inTurn(...ids: string[]): string[] {
  return ids.flatMap((id) => [`begin ${id}`, `end ${id}`]);
}
