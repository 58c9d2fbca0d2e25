/** The `key`, `whenBusy` and `debounceMs` options of a workflow, over replicas of an app in virtual time. */

import { describe, expect, expectTypeOf, it } from "vitest";
import { z } from "zod";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

interface Job {
  readonly id: string;
  readonly key?: string;
  readonly wait?: "sleep" | "question" | "child's question";
  readonly workMs?: number;
}

const hourMs = 3_600_000;
const bypass = errorWith("InvalidArgument", { reason: "has-key" });

async function deploy(options: Pick<JobOptions, "whenBusy" | "debounceMs" | "concurrency"> = {}) {
  const deployment = createDeployment();
  const { ports, start } = deployment;
  const [log, ends] = [[] as string[], [] as string[]];
  const ask = workflow("ask", (_: 0, ctx) => ctx.interrupt("Go?"));
  const job = workflow({ name: "job", key: ({ key = "k" }: Job) => key, ...options }, async (input: Job, ctx) => {
    const { id, wait, workMs = 0 } = input;
    await ctx.task("begin", () => sleep(ports.timers, workMs).then(() => void log.push(`+${id}`)));
    if (wait === "sleep") await ctx.sleep(60_000);
    if (wait === "question") ctx.interrupt("Go?");
    if (wait === "child's question") await ctx.runChild(ask, 0);
    await ctx.task("end", () => void log.push(`-${id}`));
    return id;
  });
  const relay = workflow("relay", (input: Job, ctx) => ctx.submit(job, input));
  const parent = workflow("parent", (byName: boolean, ctx) =>
    ctx.runChild(byName ? "job" : (job as never), { id: "child" }),
  );
  const graphs = { job, relay, parent, ask };
  const onRunEnd = ({ runId, status }: { runId: string; status: string }) => ends.push(`${runId} ${status}`);
  const [a, b] = [await start(graphs, { onRunEnd }), await start(graphs, { onRunEnd })];
  const submit = async (input: Job, options = {}) => {
    const run = await ports.settle(a.graphs.job.submit(input, { runId: input.id, ...options }));
    await ports.advance(50);
    return run;
  };
  const statuses = (...ids: string[]) => Promise.all(ids.map(async (id) => (await a.graphs.job.run(id).get()).status));
  return { ...deployment, a, b, job, submit, statuses, ends, seen: () => log.join(" ") };
}

describe("a workflow's key", () => {
  it.each([{}, { concurrency: 1 }])("orders its runs, however they are submitted, with %j", async (options) => {
    const { a, b, ports, submit, seen } = await deploy(options);
    await submit({ id: "1", wait: "sleep" });
    await b.runs.submit({ graph: "job", input: { id: "2", wait: "sleep" } });
    await ports.settle((await a.graphs.relay.submit({ id: "3" })).result());
    await ports.settle(b.runs.putSchedule({ scheduleId: "s", atMs: 0, run: { graph: "job", input: { id: "4" } } }));
    await ports.advance(200_000);
    expect(seen()).toBe("+1 -1 +2 -2 +3 -3 +4 -4");
  });

  it("belongs to one tenant, and leaves other keys alone", async () => {
    const { submit, seen } = await deploy();
    await submit({ id: "1", wait: "sleep" }, { tenant: "a" });
    await submit({ id: "2" }, { tenant: "b" });
    await submit({ id: "3", key: "other" }, { tenant: "a" });
    expect(seen()).toBe("+1 +2 -2 +3 -3");
  });

  it.each(["question", "child's question"] as const)(
    "keeps a %s open, also for an answer that races the next run",
    async (wait) => {
      const { a, ports, submit, seen, statuses } = await deploy();
      const first = await submit({ id: "1", wait });
      await submit({ id: "2" });
      await ports.advance(hourMs / 60);
      await expect(submit({ id: "x" }, { whenBusy: "reject" })).rejects.toEqual(errorWith("ThreadBusy"));
      expect(await statuses("1", "2")).toEqual(["interrupted", "queued"]);
      const [{ id }] = (await first.get()).interrupts as [{ id: string; value: unknown }];
      const later = ["3", "4", "5"].map((id) => a.graphs.job.submit({ id }));
      await ports.settle(Promise.all([...later, later[0]!.then(() => first.answer(id, true))]));
      await ports.advance(20_000);
      expect(seen()).toBe("+1 -1 +2 -2 +3 -3 +4 -4 +5 -5");
    },
  );

  it("refuses a second run with reject, and replaces the first with interrupt", async () => {
    const [single, post] = [await deploy({ whenBusy: "reject" }), await deploy({ whenBusy: "interrupt" })];
    await single.submit({ id: "1", wait: "question" });
    await expect(single.submit({ id: "2" })).rejects.toEqual(errorWith("ThreadBusy"));
    const relayed = await single.a.graphs.relay.submit({ id: "3" });
    await expect(single.ports.settle(relayed.result())).rejects.toThrow(/has an unfinished run/);
    await post.submit({ id: "draft" }, { delayMs: hourMs });
    await post.submit({ id: "asks", wait: "question" });
    await post.submit({ id: "final" });
    expect([post.seen(), await post.statuses("draft", "asks")]).toEqual([
      "+asks +final -final",
      ["cancelled", "cancelled"],
    ]);
  });

  it("cancels the unfinished runs of a key, and no others", async () => {
    const { b, ports, submit, seen, statuses, job } = await deploy();
    for (const input of [{ id: "0" }, { id: "1", wait: "sleep" }, { id: "2" }, { id: "3" }] as const)
      await submit(input);
    await submit({ id: "t", wait: "sleep" }, { tenant: "t" });
    expect(await ports.settle(b.graphs.job.cancel({ key: "k" }))).toEqual(["1", "2", "3"]);
    await ports.advance(1_000);
    expect([seen(), await statuses("1", "2", "3")]).toEqual(["+0 -0 +1 +t", ["cancelled", "cancelled", "cancelled"]]);
    expect(await b.graphs.job.cancel({ key: "unused" })).toEqual([]);
    expect(await ports.settle(b.graphs.job.cancel({ key: "k", tenant: "t" }))).toEqual(["t"]);
    expectTypeOf(job).toHaveProperty("cancel");
    expectTypeOf(b.graphs.relay).not.toHaveProperty("cancel");
  });

  it("is shared by users, whose runs each have their own thread", async () => {
    const { a, submit, seen } = await deploy();
    await submit({ id: "1" }, { user: "ada" });
    await submit({ id: "2" }, { user: "bo" });
    await submit({ id: "3" });
    expect([seen(), (await a.runs.get("2")).threadId]).toEqual(["+1 -1 +2 -2 +3 -3", "2"]);
  });

  it("cannot be bypassed", async () => {
    const { a, job, ports, start, seen } = await deploy();
    const input = { id: "1" };
    await expect(a.graphs.job.invoke(input, { threadId: "t" })).rejects.toEqual(bypass);
    await expect(a.graphs.job.submit(input, { threadId: "t" })).rejects.toEqual(invalidField("threadId"));
    for (const byName of [false, true])
      await expect(ports.settle((await a.graphs.parent.submit(byName)).result())).rejects.toThrow(/has a key/);
    await expect(workflow("outer", (_: 0, ctx) => job.invoke(input, ctx)).invoke(0)).rejects.toThrow(/has a key/);
    const { runs } = await start({ other: workflow("other", () => 1) });
    await expect(runs.submit({ graph: "job", input })).rejects.toEqual(bypass);
    await expect(runs.putSchedule({ scheduleId: "s", atMs: 0, run: { graph: "job", input } })).rejects.toEqual(bypass);
    expect(seen()).toBe("");
  });

  it("stays with a halted run, which a retry then finishes first", async () => {
    const { start, ports } = createDeployment();
    const written: string[] = [];
    const define = (hasId: boolean) =>
      workflow({ name: "sync", key: () => "k" }, async (address: string, ctx) => {
        await ctx.task({ name: "read", ...(hasId && { id: "customer" }) }, () => 1);
        if (address === "old") await ctx.sleep(hourMs);
        await ctx.task("write", () => written.push(address));
      });
    const before = await start({ sync: define(false) });
    const { id } = await before.graphs.sync.submit("old");
    await ports.advance(1_000);
    await ports.settle(before.close());
    const broken = await start({ sync: define(true) });
    await broken.graphs.sync.submit("new");
    await ports.advance(2 * hourMs);
    const newer = await broken.graphs.sync.submit("newer");
    await ports.advance(1_000);
    expect([(await broken.graphs.sync.run(id).get()).status, written]).toEqual(["failed", []]);
    expect((await broken.runs.get(newer.id)).waiting?.blockedBy).toEqual([{ runId: id, reason: "halted" }]);
    await ports.settle(broken.close());
    await ports.settle((await start({ sync: define(false) })).graphs.sync.run(id).retry());
    await ports.advance(5_000);
    expect(written).toEqual(["old", "new", "newer"]);
  });

  it("is computed from the parsed input, also for a declared schedule, and spares runs accepted without it", async () => {
    const { start, ports } = createDeployment();
    const [keys, ran] = [new Set<string>(), [] as string[]];
    const common = { name: "job", input: z.string().trim() };
    const old = await start({ job: workflow(common, (text, ctx) => ctx.task("log", () => ran.push(text))) });
    const key = (text: string) => keys.add(text) && text;
    const schedule = { cron: "0 * * * *", input: " tick " };
    await start({ job: workflow({ ...common, key, schedule }, (text, ctx) => ctx.task("log", () => ran.push(text))) });
    await old.graphs.job.submit("early", { delayMs: 1_000 });
    await ports.advance(hourMs);
    expect([[...keys], ran]).toEqual([["tick"], ["early", "tick"]]);
  });

  it("passes the crash check", () =>
    checkCrashes({
      graph: workflow({ name: "job", key: String }, (n: number, ctx) => ctx.task("double", () => n * 2)),
      input: 1,
    }));

  it.each([
    { key: "account" },
    { whenBusy: "hold" },
    { debounceMs: 5 },
    { key: String, whenBusy: "enqueue" },
    { key: String, debounceMs: 0 },
    { key: String, debounceMs: 5, whenBusy: "reject" },
  ])("refuses %j", (options) => {
    expect(() => workflow({ name: "job", ...(options as object) }, () => 1)).toThrow(errorWith("InvalidArgument"));
  });
});

describe("a debounce", () => {
  it("runs the last input of a burst, and reports each run's end once", async () => {
    const { ports, submit, seen, ends } = await deploy({ debounceMs: 1_000 });
    for (const id of ["1", "2", "3"]) await submit({ id }).then(() => ports.advance(800));
    expect(seen()).toBe("");
    await ports.advance(5_000);
    expect([seen(), ends]).toEqual(["+3 -3", ["1 cancelled", "2 cancelled", "3 succeeded"]]);
  });

  it("marks a replaced run, and refuses its retry as that of a replaced one", async () => {
    const { ports, a, submit } = await deploy({ debounceMs: 1_000 });
    const replaced = await submit({ id: "1" });
    await submit({ id: "2" });
    await ports.advance(5_000);
    expect(await ports.settle(a.runs.get("1"))).toMatchObject({
      status: "cancelled",
      superseded: "replaced",
      replacedBy: "2",
    });
    const refusal = errorWith("FailedPrecondition", { reason: "retry-thread-advanced" });
    for (const retry of [() => replaced.retry(), () => replaced.previewRetry(), () => a.runs.retry("1")])
      await expect(ports.settle<unknown>(retry())).rejects.toEqual(refusal);
  });

  it.each([{ workMs: 60_000 }, { wait: "sleep" }] as const)(
    "spares a run that has begun (%j), and follows it with one",
    async (work) => {
      const { ports, submit, seen, ends } = await deploy({ debounceMs: 1_000 });
      await submit({ id: "1", ...work });
      for (const id of ["2", "3", "4"]) await ports.advance(12_000).then(() => submit({ id }));
      await ports.advance(60_000);
      expect([seen(), ends.sort()]).toEqual([
        "+1 -1 +4 -4",
        ["1 succeeded", "2 cancelled", "3 cancelled", "4 succeeded"],
      ]);
    },
  );

  it("starts a run every ten periods of an endless burst", async () => {
    const { ports, submit, seen } = await deploy({ debounceMs: 1_000 });
    for (let n = 0; n < 30; n++) await submit({ id: String(n) }).then(() => ports.advance(650));
    expect(seen()).toBe("+14 -14 +29 -29");
  });

  it("keeps a start time that the caller has chosen", async () => {
    const { ports, submit, seen } = await deploy({ debounceMs: 1_000 });
    await submit({ id: "1" });
    await submit({ id: "2" }, { delayMs: hourMs });
    await ports.advance(hourMs - 1_000);
    expect(seen()).toBe("");
    await ports.advance(2_000);
    expect(seen()).toBe("+2 -2");
  });
});
