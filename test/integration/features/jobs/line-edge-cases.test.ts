/** Lines across deploys, clocks, regions and users, and with runs that outlast or repeat a holder. */

import { describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { encodeHead, remindersAt } from "../../../../src/storage/waits/lines/line-documents.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const key = () => "k";

describe("the next run of a key", () => {
  it("waits for the children of a failed child", async () => {
    const { start, ports } = createDeployment();
    const log: string[] = [];
    // The task ignores its signal, and the wait would never end without a cancellation.
    const grandchild = workflow("grandchild", async (_: 0, ctx) => {
      await ctx.task("work", () => sleep(ports.timers, 5_000).then(() => void log.push("grandchild")));
      await ctx.waitForSignal("never");
    });
    const child = workflow("child", async (_: 0, ctx) => {
      await ctx.startChild(grandchild, 0);
      await ctx.task("work", () => sleep(ports.timers, 500));
      throw new Error("planned");
    });
    const job = workflow({ name: "job", key }, async (id: string, ctx) => {
      await ctx.task("begin", () => void log.push(id));
      if (id === "1") await ctx.runChild(child, 0);
    });
    const { graphs } = await start({ job, child, grandchild });
    for (const id of ["1", "2"]) await ports.settle(graphs.job.submit(id));
    await ports.advance(30_000);
    expect(log).toEqual(["1", "grandchild", "2"]);
  });

  it("can be a fork of a finished run", async () => {
    const { start, ports } = createDeployment();
    const log: string[] = [];
    const job = workflow({ name: "job", key }, async (id: string, ctx) => {
      await ctx.task("begin", () => void log.push(id));
      if (id === "2") await ctx.waitForSignal("go");
    });
    const { graphs, runs } = await start({ job });
    const first = await ports.settle(graphs.job.submit("1"));
    const second = await ports.settle(graphs.job.submit("2"));
    await ports.advance(1_000);
    const { checkpointId } = (await runs.getHistory({ threadId: first.id })).at(-1)!;
    const fork = graphs.job.invoke(null, { threadId: first.id, checkpointId, runId: "fork" });
    await ports.advance(1_000);
    expect((await runs.get("fork")).waiting?.reason).toBe("key");
    await ports.settle(Promise.all([second.signal("go"), fork]));
    await ports.settle(graphs.job.submit("3").then((run) => run.result()));
  });

  it.each([{}, { concurrency: 2 }])("can be a branch of the run that holds the key, with %j", async (options) => {
    const { start, ports } = createDeployment();
    const log: string[] = [];
    // The key comes from the stored input, which the schema has already transformed.
    const input = z.string().transform((text) => ({ text }));
    const job = workflow({ name: "job", input, key: ({ text }) => text, ...options }, async (_, ctx) => {
      await ctx.task("begin", () => void log.push(`begin ${ctx.runId}`));
      await ctx.task("work", () => sleep(ports.timers, 5_000).then(() => void log.push(`end ${ctx.runId}`)));
    });
    const { graphs, runs } = await start({ job });
    await ports.settle(graphs.job.submit("k", { runId: "original" }));
    await ports.advance(1_000);
    await ports.settle(graphs.job.branch({ threadId: "original" }, "branch"));
    const copy = graphs.job.invoke(null, { threadId: "branch", runId: "copy" });
    await ports.advance(1_000);
    expect((await runs.get("copy")).waiting?.reason).toBe("key");
    const next = await ports.settle(graphs.job.submit("k", { runId: "next" }));
    await ports.settle(Promise.all([copy, next.result()]));
    expect(log).toEqual(["original", "copy", "next"].flatMap((id) => [`begin ${id}`, `end ${id}`]));
  });

  it("cannot be a fork of the paused run that holds the key", async () => {
    const { start, ports } = createDeployment();
    const log: string[] = [];
    const job = workflow({ name: "job", key }, async (id: string, ctx) => {
      await ctx.task("begin", () => void log.push(id));
      return ctx.interrupt("Proceed?");
    });
    const { graphs, runs } = await start({ job });
    const first = await ports.settle(graphs.job.submit("1"));
    await ports.settle(graphs.job.submit("2"));
    await ports.advance(1_000);
    const { checkpointId } = (await runs.getHistory({ threadId: first.id })).at(-1)!;
    await ports.settle(runs.updateState({ threadId: first.id, values: null }));
    const fork = () => ports.settle(graphs.job.invoke(null, { threadId: first.id, checkpointId }));
    await expect(fork()).rejects.toEqual(errorWith("FailedPrecondition", { reason: "has-key" }));
    expect(log).toEqual(["1"]);
  });
});

it("accepts the submission of a holder's descendant although the line is full", async () => {
  const { start, ports } = createDeployment();
  const log: string[] = [];
  const relay = workflow("relay", async (depth: number, ctx): Promise<void> => {
    await (depth > 0 ? ctx.runChild(relay, depth - 1) : ctx.submit(job, "submitted"));
  });
  const concurrency = { limit: 1, maxWaiting: 1 };
  const job = workflow({ name: "job", concurrency }, async (id: string, ctx): Promise<void> => {
    if (id === "holder") await ctx.sleep(2_000).then(() => ctx.runChild(relay, 1));
    await ctx.task("end", () => void log.push(id));
  });
  const { graphs } = await start({ job, relay });
  for (const id of ["holder", "waiting"]) await ports.settle(graphs.job.submit(id));
  await ports.advance(30_000);
  expect(log).toEqual(["holder", "waiting", "submitted"]);
});

it("lets the holders' children start after a deploy has lowered their limit", async () => {
  const { start, ports } = createDeployment();
  const define = (limit: number) => {
    const concurrency = { name: "vendor", limit };
    const child = workflow({ name: "child", concurrency }, (_: 0) => "done");
    const job = workflow({ name: "job", concurrency }, async (_: 0, ctx) => {
      await ctx.waitForSignal("go");
      return await ctx.runChild(child, 0);
    });
    return { job, child };
  };
  const ids = ["1", "2", "3"];
  const before = await start(define(3));
  for (const runId of ids) await ports.settle(before.graphs.job.submit(0, { runId }));
  await ports.advance(1_000);
  await ports.settle(before.close());
  const { graphs, runs } = await start(define(2));
  for (const id of ids) await ports.settle(graphs.job.run(id).signal("go"));
  await ports.advance(10_000);
  for (const id of ids) expect((await runs.get(id)).status).toBe("succeeded");
});

const replacing: JobOptions<string>[] = [{ debounceMs: 60_000 }, { whenBusy: "interrupt" }];

it.each(replacing)("keeps the later run with %j, also if its replica's clock is behind", async (options) => {
  const { start, ports } = createDeployment();
  const done: string[] = [];
  const job = workflow({ name: "job", key, ...options }, (text: string, ctx) =>
    ctx.task("index", () => sleep(ports.timers, 25_000, ctx.signal).then(() => void done.push(text))),
  );
  const clock = { monotonicMs: () => ports.clock.monotonicMs(), wallMs: () => ports.clock.wallMs() - 200 };
  const [ahead, behind] = [await start({ job }), await start({ job }, { ports: { ...ports, clock } })];
  await ports.settle(ahead.graphs.job.submit("draft"));
  await ports.advance(50);
  await ports.settle(behind.graphs.job.submit("final"));
  await ports.advance(90_000);
  expect(done).toEqual(["final"]);
});

it("tells a caller that joins another user's run only which run that is", async () => {
  const { start, ports } = createDeployment();
  const job = workflow({ name: "job", key, whenBusy: "join" }, (_: 0, ctx) => ctx.waitForSignal("go"));
  const { runs } = await start({ job });
  const submit = (user: string) =>
    ports.settle(runs.submit({ graph: "job", input: 0, context: { user }, metadata: { of: user } }));
  const [own, joined] = [await submit("ada@example.com"), await submit("bo@example.com")];
  expect([own.metadata, joined.runId]).toEqual([{ of: "ada@example.com" }, own.runId]);
  expect(JSON.stringify(joined)).not.toContain("example.com");
});

it("acts on a request to replace a run, as release 0.8 stores it", async () => {
  const { start, ports, openStore } = createDeployment();
  const job = workflow({ name: "job", key }, (_: 0, ctx) => ctx.waitForSignal("go"));
  const run = await ports.settle((await start({ job })).graphs.job.submit(0, { runId: "r1" }));
  await ports.advance(1_000);
  const value = new TextEncoder().encode('{"format":1,"runId":"r1","replaces":"all"}');
  await openStore().putDocument({ key: `${remindersAt("r1", 1)}all`, version: "1", expected: null, value });
  await start({ job });
  await expect(ports.settle(run.result())).rejects.toMatchObject({ details: { reason: "replaced" } });
});

it("an idle app lists nothing more for blocked keys, and reads 25 of their heads every ten seconds", async () => {
  const { start, ports, openStore } = createDeployment();
  const store = openStore();
  const job = workflow({ name: "job", key: (id: number) => `${id}` }, (_, ctx) => ctx.waitForSignal("go"));
  const [list, get] = [vi.spyOn(store, "listDocuments"), vi.spyOn(store, "getDocument")];
  // An app skips its scans if it knows that time is virtual.
  const timers = { after: ports.timers.after.bind(ports.timers) };
  const { graphs } = await start({ job }, { store, ports: { ...ports, timers } });
  const ids = Array.from({ length: 50 }, (_, id) => id);
  await ports.settle(Promise.all([...ids, ...ids].map((id) => graphs.job.submit(id))));
  await ports.advance(25_000);
  for (const spy of [list, get]) spy.mockClear();
  await ports.advance(20_000);

  expect(list.mock.calls.filter(([{ prefix }]) => prefix.startsWith("inline/"))).toEqual([]);
  const heads = get.mock.calls.map(([key]) => key).filter((key) => key.startsWith("line/"));
  expect([heads.length, new Set(heads).size]).toEqual([50, 50]);
});

describe("a replica outside a run's regions", () => {
  async function deploy(options: JobOptions<string>) {
    const { start, ports, openStore } = createDeployment("eu-west-1");
    const done: string[] = [];
    const child = workflow("child", (text: string) => text);
    const job = workflow({ name: "job", key, ...options }, async (text: string, ctx) => {
      if (text === "private") await ctx.runChild(child, text);
      if (text === "private") await ctx.waitForSignal("go");
      await ctx.task("index", () => void done.push(text));
    });
    const store = openStore();
    const reads = (["getRun", "listRuns", "updateRun", "getDocument", "listDocuments"] as const).map((name) =>
      vi.spyOn(store, name),
    );
    const us = await start({ job, child }, { store, region: "us-east-1" });
    const eu = await start({ job, child });
    const pinned = await ports.settle(eu.graphs.job.submit("private", { residency: "eu" }));
    await ports.advance(1_000);
    const hasReadInput = async () => {
      const results = await Promise.allSettled(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
      const decode = (_: string, value: unknown) =>
        value instanceof Uint8Array ? new TextDecoder().decode(value) : value;
      return JSON.stringify(results, decode).includes("private");
    };
    return { ports, us, store, pinned, done, hasReadInput, startInEu: () => start({ job, child }) };
  }

  it.each(replacing)("has it replaced with %j, without reading its input", async (options) => {
    const { ports, us, pinned, done, hasReadInput, startInEu } = await deploy(options);
    await ports.settle(us.graphs.job.submit("open"));
    // In virtual time, only a replica that starts reads the reminders of others.
    await startInEu();
    await ports.advance(90_000);
    expect([done, (await pinned.get()).status, await hasReadInput()]).toEqual([["open"], "cancelled", false]);
  });

  it("leaves it to the run's region to see whether its children have ended", async () => {
    const { ports, us, pinned, done, hasReadInput, startInEu, store } = await deploy({});
    await ports.settle(pinned.signal("go").then(() => pinned.result()));
    await ports.advance(1_000);
    // A crash before the hand-over leaves this head.
    const { line } = (await store.getRun(pinned.id, { omitInput: true }))!.spec.places![0]!;
    await store.putDocument(encodeHead(line, { limit: 1, holders: [pinned.id] }, null, ports.ids));
    await expect(ports.settle(us.graphs.job.submit("early", { whenBusy: "reject" }))).rejects.toThrow(/unfinished run/);
    await startInEu();
    await ports.advance(1_000);
    await ports.settle(us.graphs.job.submit("open", { whenBusy: "reject" }).then((run) => run.result()));
    expect([done, await hasReadInput()]).toEqual([["private", "open"], false]);
  });

  it("reads none of its records' input when it refuses to join it", async () => {
    const { ports, us, hasReadInput } = await deploy({ whenBusy: "join" });
    await expect(ports.settle(us.graphs.job.submit("open"))).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect(await hasReadInput()).toBe(false);
  });
});
