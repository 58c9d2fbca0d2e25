/** On every store, a tenant's token lists and finds what a backend has submitted for it, whatever the IDs, and nothing else. */
import { describe, expect, onTestFinished, test } from "vitest";
import { MemorySaver, workflow } from "../../../src/mod.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { collect } from "../../support/collect.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { inApp } from "../../support/in-app.ts";
import { connectAs, tenantServerOptions } from "../../support/runs/tenant-clients.ts";
import { until } from "../../support/wait.ts";
import { harness as postgres } from "../conformance/postgres.ts";
import { harness as redis } from "../conformance/redis.ts";
import { harness as s3 } from "../conformance/s3.ts";
import { harness as sqlite } from "../conformance/sqlite.ts";

async function open(harness: typeof sqlite): Promise<Saver> {
  const context = await harness.create();
  onTestFinished(() => context.dispose());
  return await context.open();
}

const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))},k2:${btoa("l".repeat(32))}`);
const stores: Record<string, () => Promise<Saver>> = {
  memory: async () => new MemorySaver(),
  SQLite: () => open(sqlite),
  "encrypted SQLite": async () => encrypted(await open(sqlite), { keys }),
  Postgres: () => open(postgres),
  Redis: () => open(redis),
  S3: () => open(s3),
};

/** Each of Acme's runs waits for a signal. The token sees the run IDs `a` to `f`, and the thread IDs `a`, `d`, `e`, `t-b`, `t-c` and `t-f`. */
async function setUp(saver: Saver) {
  const job = workflow("job", async (_input: unknown, ctx) => await ctx.waitForSignal<string>("go"));
  const app = await inApp({ job }, saver);
  const handler = app.handler(tenantServerOptions);
  const { runs: acme } = connectAs(handler, "token", "acme");
  const submit = (tenant: string, runId: string, threadId = runId) =>
    app.graphs.job.submit("", { tenant, runId, threadId });
  await submit("acme", "a");
  await submit("acme", "b", "acme/t-b");
  await submit("acme", "acme/c", "t-c");
  await acme.submit({ graph: "job", runId: "d" });
  await app.runs.submit({ graph: "job", runId: "e", context: { caller: "acme", user: "ada" } });
  await submit("acme", "f", "t-f");
  await submit("globex", "g");
  await submit("globex", "acme/h");
  await app.runs.submit({ graph: "job", runId: "i" });
  await until(async () => (await app.runs.list({ statuses: ["interrupted"] })).runs.length === 9, {
    what: "the waits",
  });
  return { app, acme, globex: connectAs(handler, "token", "globex").runs };
}

async function listAll(runs: RunsApi, filters: object): Promise<string[]> {
  const ids: string[] = [];
  for (let after: string | undefined = ""; after !== undefined; ) {
    const page = await runs.list({ ...filters, after, limit: 2 });
    ids.push(...page.runs.map(({ runId }) => runId));
    after = page.next;
  }
  return ids;
}

const runIds = ["a", "b", "c", "d", "e", "f"];
const threadIds = ["a", "d", "e", "t-b", "t-c", "t-f"];

describe.each(Object.entries(stores))("%s", (_name, openStore) => {
  test("the token lists, searches and counts exactly its tenant's runs and threads", async () => {
    const { app, acme, globex } = await setUp(await openStore());
    expect(await listAll(acme, {})).toEqual(runIds);
    expect(await listAll(acme, { statuses: ["interrupted"] })).toEqual(runIds);
    expect(await listAll(acme, { threadId: "t-f" })).toEqual(["f"]);
    expect(await listAll(globex, {})).toEqual(["acme/h", "g"]);
    expect(await listAll(app.runs, { tenant: "acme" })).toEqual(["a", "b", "acme/c", "acme/d", "e", "f"]);
    expect((await acme.searchRuns({})).runs.map(({ runId }) => runId).sort()).toEqual(runIds);
    expect((await acme.searchThreads({})).threads.map(({ threadId }) => threadId).sort()).toEqual(threadIds);
    expect(await acme.threads()).toEqual(threadIds);
    expect(await acme.threads({ after: "d", limit: 3 })).toEqual(["e", "t-b", "t-c"]);
    expect((await acme.getStats({})).workflows).toMatchObject([{ counts: { interrupted: 6 } }]);
  }, 60_000);

  test("the token follows and controls those runs, and no others", async () => {
    const { acme } = await setUp(await openStore());
    for (const runId of runIds.slice(0, -1)) {
      const { threadId } = await acme.get(runId);
      expect(await acme.getThread({ threadId })).toMatchObject({ threadId });
      await acme.signal({ threadId, runId, name: "go", payload: runId });
      expect(await acme.wait(runId)).toMatchObject({ output: runId, run: { runId } });
      expect((await collect(acme.join(runId))).at(-1)).toMatchObject({ type: "end", output: runId });
    }
    expect(await acme.get("acme/c")).toMatchObject({ runId: "c" });
    expect(await acme.cancel("f")).toMatchObject({ status: "cancelled" });
    for (const id of ["g", "h", "acme/h", "i"]) {
      const calls = [
        () => acme.get(id),
        () => acme.wait(id),
        () => acme.cancel(id),
        () => collect(acme.join(id)),
        () => acme.getState({ threadId: id }),
        () => acme.getThread({ threadId: id }),
        () => acme.signal({ threadId: id, runId: id, name: "go" }),
      ];
      for (const call of calls) await expect(call(), `${call} of ${id}`).rejects.toThrow(errorWith("NotFound"));
    }
  }, 60_000);
});
