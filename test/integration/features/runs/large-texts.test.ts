/** A long error, key or request makes nothing else large, and a user's text cannot forge a line in the terminal. */

import { createRouterTransport } from "@connectrpc/connect";
import { expect, it } from "vitest";
import { applyRepairs, createApp, previewRepairs } from "../../../../adapters/app/mod.ts";
import { formatFrame, formatPresent, formatRun } from "../../../../bin/commands/cluster/format/format-run.ts";
import { formatTable } from "../../../../bin/commands/output.ts";
import { AgentmaticError, maxErrorChars } from "../../../../src/errors.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { maxPageChars } from "../../../../src/run/api/page-budget.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { invalidField } from "../../../support/error-matchers.ts";

const megabyte = "a long text ".repeat(90_000);
const sizeOf = (value: unknown) => JSON.stringify(value).length;

async function start<Graphs extends object>(graphs: Graphs, store = new MemorySaver()) {
  const app = createApp({ graphs, store, logger: { log() {} } });
  await app.start();
  return app;
}

it("stores the start of a long error, and a repair still finds the task that threw it", async () => {
  let isDown = true;
  const sync = workflow("sync", (_: string, ctx) =>
    ctx
      .task("fetch", () => (isDown ? Promise.reject(new Error(megabyte)) : "fetched"))
      .catch((error: unknown) => ctx.task("mark failed", () => true).then(() => Promise.reject(error))),
  );
  const store = new MemorySaver();
  await using app = await start({ sync }, store);
  const run = await app.graphs.sync.submit("");
  await app.runs.wait(run.id);
  expect(sizeOf((await store.getRun(run.id))!.state)).toBeLessThan(2 * maxErrorChars);
  isDown = false;
  await applyRepairs(app.runs, await previewRepairs(app.runs, { action: "retry", where: {} }));
  expect(await run.result()).toBe("fetched");
});

it("shows the start of a long key, and tells keys apart by all of it", async () => {
  const key = (query: string) => query;
  const search = workflow({ name: "search", key }, (_: string, ctx) => ctx.waitForSignal("go"));
  await using app = await start({ search });
  await app.graphs.search.submit(`${megabyte}a`);
  const waiting = await app.runs.get((await app.graphs.search.submit(`${megabyte}a`)).id);
  expect(waiting.waiting?.line?.value).toMatch(/^a long text.{100,300}…$/);
  expect(sizeOf([waiting, await app.runs.getStats({ graph: "search" })])).toBeLessThan(50_000);
  const other = await app.runs.get((await app.graphs.search.submit(`${megabyte}b`)).id);
  expect(other.waiting?.reason).not.toBe("key");
});

it("ends a page of large runs early, and continues it without a gap", async () => {
  const count = 190;
  const metadata = { note: "m".repeat(16_000) };
  const fail = workflow("fail", (_: string) => Promise.reject(new Error(megabyte.slice(0, 9_000))));
  const parent = workflow("parent", async (_: string, ctx) => {
    await Promise.allSettled(Array.from({ length: count }, (_, n) => ctx.runChild(fail, "", { id: `${n}`, metadata })));
  });
  await using app = await start({ fail, parent });
  const run = await app.graphs.parent.submit("");
  await run.result();
  const listChildren = async (after?: string) => {
    const { children, next } = await app.runs.listChildren({ runId: run.id, limit: 200, after });
    return { runs: children, next };
  };
  for (const read of [
    (after?: string) => app.runs.searchRuns({ graph: "fail", limit: 1_000, after }),
    (after?: string) => app.runs.list({ graph: "fail", limit: 1_000, ...(after && { after }) }),
    listChildren,
  ]) {
    const first = await read();
    const second = await read(first.next);
    expect(sizeOf(first)).toBeLessThan(1.02 * maxPageChars);
    expect([first.next === undefined, second.next]).toEqual([false, undefined]);
    expect(new Set([...first.runs, ...second.runs].map(({ runId }) => runId)).size).toBe(count);
  }
});

it("a refusal names its field, and does not echo a megabyte", async () => {
  await using app = await start({ job: workflow({ name: "job", key: () => "k" }, (_: string) => 1) });
  await expect(app.graphs.job.submit("", { tenant: "t".repeat(300) })).rejects.toEqual(invalidField("tenant"));
  const remote = runClient(createRouterTransport(runRoutes(app.runs)));
  for (const runs of [app.runs, remote] as Required<RunsApi>[]) {
    await expect(runs.getStats({ intervals: -1 })).rejects.toEqual(invalidField("intervals"));
    await expect(runs.searchRuns({ limit: 1.5 })).rejects.toEqual(invalidField("limit"));
    const context = { tenant: "t".repeat(300) };
    await expect(runs.submit({ graph: "job", input: "", context })).rejects.toEqual(invalidField("tenant"));
    for (const call of [
      () => runs.submit({ graph: megabyte }),
      () => runs.submit({ graph: "job", version: megabyte }),
      () => runs.submit({ graph: "job", metadata: { [megabyte]: Number.NaN } }),
      () => runs.putSchedule({ scheduleId: "s", cron: megabyte, run: { graph: "job" } }),
      () => runs.putSchedule({ scheduleId: "s", cron: "* * * * *", timeZone: megabyte, run: { graph: "job" } }),
      () => previewRepairs(runs, { action: "cancel", where: { [megabyte]: 1 } }),
    ]) {
      const { code, message, details } = AgentmaticError.from(await call().catch((thrown: unknown) => thrown));
      expect(["InvalidArgument", "FailedPrecondition", "StateNotSerializable"], String(call)).toContain(code);
      expect(sizeOf([message, details]), String(call)).toBeLessThan(2 * maxErrorChars);
    }
  }
});

it("keeps a user's key, name and error on their lines in the terminal", async () => {
  const forged = "acme\nstatus          succeeded\n";
  const sync = workflow({ name: "sync", key: () => forged }, async (_: string, ctx) => {
    await ctx.waitForSignal("go");
    throw new Error(forged);
  });
  await using app = await start({ sync });
  const first = await app.graphs.sync.submit("", { caller: forged });
  const waiting = await app.runs.get((await app.graphs.sync.submit("")).id);
  await first.signal("go");
  const result = await app.runs.wait(first.id);
  for (const text of [
    formatPresent(waiting, undefined, ""),
    formatPresent(result.run, result, ""),
    formatRun(result.run),
    formatFrame({ type: "end", ...result }, { isTerminal: true }),
  ]) {
    expect(text).toContain("acme\\nstatus");
    expect(text).not.toMatch(/^status +succeeded/m);
  }
});

it("formats a table of 200,000 rows", () => {
  expect(formatTable(["RUN", "RESULT"], Array(200_000).fill(["r", "retried"])).split("\n")).toHaveLength(200_001);
});
