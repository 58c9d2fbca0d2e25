/** On every saver, lists and searches show a submission once, under its own ID and with its present status. */

import { beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { workflow } from "../../../src/mod.ts";
import type { RunsPage, RunView } from "../../../src/run/api/runs-api.ts";
import { type RunStatus, runStatuses } from "../../../src/run/run-record.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { inApp } from "../../support/in-app.ts";
import type { Harness } from "../conformance/harness.ts";

type Step = "ask" | "fail" | "fail once" | number;

const hourMs = 3_600_000;
const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);
const toRow = ({ runId, status }: RunView) => `${runId} ${status}`;

function defineJob() {
  const failed = new Set<string>();
  return workflow("job", async (steps: Step[], ctx) => {
    for (const [index, step] of steps.entries()) {
      const id = String(index);
      if (step === "ask") await ctx.interrupt("Continue?", { id });
      else if (typeof step === "number") await ctx.sleep(step, { id });
      else
        await ctx.task({ name: "work", id }, () => {
          if (step === "fail once" && failed.has(ctx.runId)) return;
          failed.add(ctx.runId);
          throw new Error("planned");
        });
    }
    return ctx.runId;
  });
}

async function readPages(read: (page: { limit: number; after?: string }) => Promise<RunsPage>): Promise<string[]> {
  let page = await read({ limit: 2 });
  const rows = page.runs.map(toRow);
  while (page.next) {
    page = await read({ limit: 2, after: page.next });
    rows.push(...page.runs.map(toRow));
  }
  return rows;
}

describe.each(["memory", "sqlite", "sqlite encrypted", "postgres", "postgres encrypted", "redis"])("%s", (name) => {
  const [kind, isEncrypted] = name.split(" ");
  let harness: Harness;

  beforeAll(async () => {
    ({ harness } = await import(`../conformance/${kind}.ts`));
    expect(await harness.available()).toBeUndefined();
  }, 180_000);

  async function start() {
    const context = await harness.create();
    onTestFinished(() => context.dispose());
    const plain = await context.open();
    const saver = isEncrypted ? encrypted(plain, { keys }) : plain;
    return { saver, app: await inApp({ job: defineJob() }, saver) };
  }

  test("runs that wait and end in every way have one row each", async () => {
    const { app, saver } = await start();
    const { runs } = app;
    const reaches = (runId: string, status: RunStatus) =>
      vi.waitUntil(async () => (await runs.get(runId)).status === status, { timeout: 30_000, interval: 20 });
    const submit = async (runId: string, steps: Step[], status: RunStatus, options = {}) => {
      await app.graphs.job.submit(steps, { runId, metadata: { team: "t1" }, ...options });
      await reaches(runId, status);
    };
    await submit("a", [1_100], "succeeded");
    await submit("b", [hourMs], "interrupted", { threadId: "line" });
    await submit("c", [], "queued", { threadId: "line", whenBusy: "hold" });
    await submit("d", ["ask"], "interrupted");
    await submit("e", ["ask", "ask"], "interrupted");
    await submit("f", ["ask", "fail"], "interrupted");
    await submit("g", ["fail once"], "failed");
    await submit("h", [hourMs], "interrupted");
    await submit("i", ["ask"], "interrupted", { threadId: "chat" });
    await submit("j", [], "succeeded", { threadId: "chat" });
    for (const runId of ["d", "e", "f"]) {
      const resumed = await runs.resume({ threadId: runId, answer: true, metadata: { team: "other" } });
      expect([resumed.runId, (await runs.wait(runId)).run.runId]).toEqual([runId, runId]);
    }
    await expect(runs.resume({ threadId: "d", answer: false })).rejects.toThrow();
    expect((await runs.retry("g")).runId).toBe("g");
    expect((await runs.cancel("h")).runId).toBe("h");
    await Promise.all([reaches("g", "succeeded"), reaches("h", "cancelled")]);

    const rows = ["a succeeded", "b interrupted", "c queued", "d succeeded", "e interrupted", "f failed"];
    rows.push("g succeeded", "h cancelled", "i cancelled", "j succeeded");
    for (const statuses of [[], ...runStatuses.map((status) => [status]), ["queued", "interrupted"]] as RunStatus[][]) {
      const expected = rows.filter((row) => statuses.length === 0 || statuses.some((status) => row.endsWith(status)));
      const listed = await readPages((page) => runs.list({ ...page, statuses }));
      const found = await readPages((page) => runs.searchRuns({ ...page, statuses, metadata: { team: "t1" } }));
      expect([saver.searchIndex ? listed : listed.sort(), found.reverse()]).toEqual([expected, expected]);
    }
    const waiting = await runs.searchRuns({ statuses: ["queued", "interrupted"] });
    expect(waiting.runs.map((run) => run.waiting?.reason)).toEqual(["answer", "thread", "sleep"]);
    expect(await runs.wait("a")).toMatchObject({ run: { runId: "a" }, output: "a" });
    expect(await runs.getThread({ threadId: "a" })).toMatchObject({ lastRunId: "a" });

    // The index must not offer finished runs, or a search would cost in proportion to the history.
    const hits = await saver.searchIndex?.runs({ statuses: ["interrupted"], terms: [], limit: 99 });
    for (const finished of ["a", "d", "g", "h", "i"]) expect(hits?.map(({ id }) => id) ?? []).not.toContain(finished);
  }, 90_000);

  test("a search by tenant finds the runs and threads whose IDs the caller chose", async () => {
    const { app } = await start();
    for (const tenant of ["acme", "other"])
      for (const ids of [{}, { runId: `order-${tenant}` }, { threadId: `chat-${tenant}` }])
        await (await app.graphs.job.submit([], { tenant, ...ids })).result();

    const { runs } = await app.runs.searchRuns({ tenant: "acme" });
    const { threads } = await app.runs.searchThreads({ tenant: "acme" });

    const threadIds = [expect.stringMatching(/^acme\//), "chat-acme", "order-acme"];
    expect(runs.map(({ threadId }) => threadId).sort()).toEqual(threadIds);
    expect(threads.map(({ threadId }) => threadId).sort()).toEqual(threadIds);
  }, 60_000);
});
