/** An audit shows a submission as one run, with the entries of all of its attempts. */

import { expect, test, vi } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { auditRecordPrefix } from "../../../../src/run/residency/audit/audit-record-store.ts";
import { auditRun, auditRuns } from "../../../../src/run/residency/audit/audit-runs.ts";
import { collect } from "../../../support/collect.ts";
import { createReplica } from "../../../support/replica.ts";
import { createDeployment } from "../job-apps.ts";

async function finishRun() {
  const { start, ports, openStore } = createDeployment("eu-west-1");
  const job = workflow("job", async (_: 0, ctx) => {
    await ctx.sleep(5_000);
    ctx.interrupt("Go?");
    await ctx.sleep(5_000);
  });
  const { graphs } = await start({ job });
  const run = await ports.settle(graphs.job.submit(0, { runId: "r", residency: "eu" }));
  await ports.advance(10_000);
  await ports.settle(run.answer((await run.get()).interrupts[0]!.id, true));
  await ports.settle(run.result());
  await ports.advance(1_000);
  return openStore();
}

test.each(["succeeded", "gone"])("lists a run with two sleeps and an answer once, when it is %s", async (status) => {
  const store = await finishRun();
  if (status === "gone") await store.deleteThread("r");
  const findings = await collect(auditRuns(store, 0));
  expect(findings).toMatchObject([{ runId: "r", status, regions: ["eu-west-1"], problems: [] }]);
  expect(findings[0]!.entries.filter(({ event }) => event === "claimed")).toHaveLength(4);
  expect(await auditRun(store, "r")).toEqual(findings[0]);
});

test.each([{ key: () => "acme" }, { concurrency: 1 }])("finds no problem in runs of a line: %o", async (options) => {
  const { start, ports, openStore } = createDeployment("eu-west-1");
  const { graphs } = await start({ job: workflow({ name: "job", ...options }, (_: 0, ctx) => ctx.sleep(5_000)) });
  for (const runId of ["first", "second"]) await ports.settle(graphs.job.submit(0, { runId, residency: "eu" }));
  await ports.advance(30_000);
  const clean = { status: "succeeded", problems: [] };
  expect(await collect(auditRuns(openStore(), 0))).toMatchObject([clean, clean]);
});

test("reports the missing record of a run that has paused", async () => {
  const store = await finishRun();
  const { key, version } = (await store.getDocument(`${auditRecordPrefix}r`))!;
  await store.deleteDocument(key, version);
  expect(await auditRun(store, "r")).toMatchObject({ reasons: ["record-missing"] });
});

test("admits a run from before pinning once, however often it wakes", async () => {
  const { start, ports, openStore } = createDeployment("eu-west-1");
  const job = workflow("job", async (_: 0, ctx) => {
    for (let round = 0; round < 3; round++) await ctx.sleep(60_000);
  });
  const before = await start({ job });
  await ports.settle(before.graphs.job.submit(0, { runId: "r" }));
  await ports.advance(1_000);
  await ports.settle(before.close());
  await start({ job }, { residency: "eu" });
  await ports.advance(200_000);
  const finding = await auditRun(openStore(), "r");
  expect(finding).toMatchObject({ status: "succeeded", problems: [] });
  const attempt = ["claimed", "ended"];
  expect(finding!.entries.map(({ event }) => event)).toEqual(["admitted", ...attempt, ...attempt, ...attempt]);
});

test.each(["removes", "fails to remove"])(
  "raises no alarm if the repeated submission of a run from before pinning %s its entry",
  async (cleanup) => {
    const region = "eu-west-1";
    const store = new MemorySaver({ region });
    const graphs = { digest: workflow("digest", (_org: string, ctx) => ctx.waitForSignal("notice")) };
    await using before = createReplica({ graphs, store });
    await before.start();
    for await (const { status } of (await before.graphs.digest.submit("acme", { runId: "r" })).watch())
      if (status === "interrupted") break;
    await before.close();

    await using pinned = createReplica({ graphs, store, region, residency: "eu" });
    await pinned.start();
    if (cleanup !== "removes") vi.spyOn(store, "deleteDocument").mockResolvedValueOnce();
    const run = await pinned.graphs.digest.submit("acme", { runId: "r" });
    expect((await store.getDocument(`${auditRecordPrefix}r`)) === undefined).toBe(cleanup === "removes");
    await run.signal("notice", "hello");
    await run.result();
    await pinned.close();
    expect(await collect(auditRuns(store, 0))).toMatchObject([{ runId: "r", regions: [region], problems: [] }]);
  },
);
