/** A run has one document for its webhook and one for `onRunEnd`. They last through its pauses and retries, and survive crashes. */

import { readFileSync } from "node:fs";
import { expect, it, vi } from "vitest";
import type { EndedRun } from "../../../../adapters/app/mod.ts";
import { AgentmaticError, type MemorySaver, workflow } from "../../../../src/mod.ts";
import { replaceDocument } from "../../../../src/storage/retention/collections/declared-documents.ts";
import { createDeployment } from "../job-apps.ts";

const webhook = "https://hooks.example/runs";
const hourMs = 3_600_000;
const ask = workflow("ask", (_: 0, ctx) => ctx.interrupt("Go?"));

function createReceiver() {
  const [posts, ended] = [[] as { id: string; type: string }[], [] as EndedRun[]];
  const fetch = async (_url: unknown, init?: RequestInit) => {
    posts.push({ id: new Headers(init?.headers).get("webhook-id")!, type: JSON.parse(String(init?.body)).type });
    return new Response();
  };
  const webhooks = { secret: `whsec_${btoa("0123456789abcdef0123456789abcdef")}`, hosts: ["hooks.example"], fetch };
  const options = { webhooks, onRunEnd: (run: EndedRun) => ended.push(run) };
  return { posts, ended, options, types: () => posts.map(({ type }) => type) };
}

async function listReportKeys(store: MemorySaver): Promise<string[]> {
  const pages = await Promise.all(
    ["webhook/", "report/", "due/"].map((prefix) => store.listDocuments({ prefix, limit: 9 })),
  );
  return pages.flat().map(({ key }) => key);
}

it("sends each pause and ending under an ID of its own, and leaves no document", async () => {
  const { start, ports, openStore } = createDeployment();
  const { posts, ended, options, types } = createReceiver();
  let isDown = true;
  const job = workflow("job", async (_: 0, ctx) => {
    await ctx.sleep(60_000);
    await ctx.task("save", () => (isDown ? Promise.reject(new Error("down")) : undefined));
    ctx.interrupt("Go?");
  });
  const { runs } = await start({ job }, options);
  await runs.submit({ graph: "job", runId: "r", input: 0, webhook });
  await ports.advance(120_000);
  await vi.waitUntil(() => posts.length === 2);
  isDown = false;
  await ports.settle(runs.retry("r"));
  await ports.advance(1_000);
  await vi.waitUntil(() => posts.length === 3);
  await ports.settle(runs.cancel("r"));
  await vi.waitUntil(async () => (await listReportKeys(openStore())).length === 0);
  expect(types()).toEqual(["run.interrupted", "run.failed", "run.interrupted", "run.cancelled"]);
  expect([posts[0]!.id, new Set(posts.map(({ id }) => id)).size]).toEqual(["r", 4]);
  expect(ended.map(({ status }) => status)).toEqual(["failed", "cancelled"]);
  expect(ended[0]!.reportId).not.toBe(ended[1]!.reportId);
});

it("reads the documents of a paused run less and less often", async () => {
  const { start, ports, openStore } = createDeployment();
  const [{ posts, options }, store] = [createReceiver(), openStore()];
  const { runs } = await start({ ask }, { ...options, store });
  await runs.submit({ graph: "ask", runId: "r", input: 0, webhook });
  await ports.advance(1_000);
  await vi.waitUntil(() => posts.length === 1);
  await ports.advance(hourMs);
  using reads = vi.spyOn(store, "getDocument");
  await ports.advance(hourMs);
  expect(reads.mock.calls.filter(([key]) => /^(webhook|report)\//.test(key)).length).toBeLessThan(10);
  expect(posts).toHaveLength(1);
});

it.each(["replaced", "cancelled"])("reports a long pause that a process without receivers has %s", async (how) => {
  const { start, ports } = createDeployment();
  const { posts, ended, options, types } = createReceiver();
  const first = await start({ ask }, options);
  await first.runs.submit({ graph: "ask", runId: "old", threadId: "t", input: 0, webhook });
  await ports.advance(1_000);
  await vi.waitUntil(() => posts.length === 1);
  await ports.advance(hourMs);
  await ports.settle(first.close());

  const other = await start({ ask });
  await ports.settle(
    how === "replaced" ? other.runs.submit({ graph: "ask", threadId: "t", input: 0 }) : other.runs.cancel("old"),
  );
  await ports.advance(1_000);
  await ports.settle(other.close());
  await start({ ask }, options);
  await ports.advance(20_000);
  await vi.waitUntil(() => posts.length === 2);
  expect([types(), posts[1]!.id]).toEqual([["run.interrupted", "run.cancelled"], `old~${how}`]);
  expect(ended).toMatchObject([{ runId: "old", status: "cancelled" }]);
});

it("repeats the report of a failure, with its error and usage, after a retry has overwritten it", async () => {
  const { start, ports } = createDeployment();
  let [isDown, tries] = [true, 0];
  const job = workflow("job", (_: 0, ctx) =>
    ctx.task("ask", () => {
      for (let calls = ++tries; calls > 0; calls--) ctx.callSpan("model", {}).end();
      if (tries === 1) throw new Error("broken");
    }),
  );
  const ended: EndedRun[] = [];
  const onRunEnd = (run: EndedRun) =>
    isDown ? Promise.reject(new AgentmaticError("Unavailable", "planned")) : ended.push(run);
  const { runs } = await start({ job }, { onRunEnd });
  await runs.submit({ graph: "job", runId: "r", input: 0 });
  await ports.advance(1_000);
  await ports.settle(runs.retry("r"));
  await ports.advance(1_000);
  isDown = false;
  await ports.advance(120_000);
  expect(ended).toMatchObject([
    { status: "failed", error: { cause: { message: "broken" } }, usage: { calls: 1 } },
    { status: "succeeded", usage: { calls: 2 } },
  ]);
});

it("continues from the stored documents of a paused run", async () => {
  const { start, ports, openStore } = createDeployment();
  const { posts, ended, options } = createReceiver();
  const first = await start({ ask }, createReceiver().options);
  await first.runs.submit({ graph: "ask", runId: "r", input: 0, webhook });
  await ports.advance(1_000);
  await ports.settle(first.close());
  for (const name of ["report", "webhook"] as const) {
    const value = new Uint8Array(readFileSync(new URL(`../../../fixtures/reports/${name}.json`, import.meta.url)));
    const [store, key] = [openStore(), `${name}/r` as const];
    await replaceDocument(store, await store.getDocument(key), { key, version: "1", value }, ports.clock.wallMs());
  }
  const { runs } = await start({ ask }, options);
  await ports.advance(20_000);
  expect(ended).toMatchObject([{ reportId: "first", error: { message: "broken" }, usage: { cost: 0.5 } }]);
  await ports.settle(runs.cancel("r"));
  await ports.advance(20_000);
  await vi.waitUntil(() => posts.length > 0);
  expect(posts).toEqual([{ id: "r~cancelled", type: "run.cancelled" }]);
});
