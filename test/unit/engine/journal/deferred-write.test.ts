/** A new workflow's first checkpoint, and the outcome of a lone wait, travel with the run's next write. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { MemorySaver, type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { pendingInterrupts } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { encrypted } from "../../../../src/storage/saver-wrappers/encryption/encrypted-saver.ts";
import { KeyRing } from "../../../../src/storage/saver-wrappers/encryption/key-ring.ts";
import { limited } from "../../../../src/storage/saver-wrappers/size-limited-saver.ts";
import { type VirtualPorts, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

const never = new Promise<never>(() => {});
/** An admission claims its run only in a store that processes share. */
const openStore = (): Saver => Object.assign(new MemorySaver(), { shared: true });
const isWrite = (method: string) => method === "commit" || method === "putWrites";
const readValues = () => [Date.now(), Math.random(), crypto.randomUUID()];
const advanceUntil = (ports: VirtualPorts, what: string, condition: () => unknown) =>
  until(async () => (await condition()) || void (await ports.advance(500)), { what });

/** Runs the workflow in a process that dies as soon as its task `work` starts, and then in another. Returns what that task got in each. */
async function crashInTask(before: (ctx: NodeRunContext) => unknown, saver: Saver = openStore()) {
  const ports = virtualPorts();
  const seen: unknown[] = [];
  let isDead = false;
  const job = workflow("job", async (_: number, ctx) => {
    const values = [await before(ctx), ...readValues()];
    await ctx.task("work", () => {
      isDead = true;
      return seen.push(values) === 1 ? never : undefined;
    });
    return values;
  });
  const dying = interceptSaver(saver, (method, _args, call) => (isDead && isWrite(method) ? never : call()));
  const first = await inApp({ job }, dying, ports);
  const run = await first.graphs.job.submit(0, { runId: "r" });
  await until(async () => isDead || (await saver.getRun("r"))?.state.pause, { what: "the task or the pause" });
  if (!isDead) await run.signal("go", "payload");
  await advanceUntil(ports, "the crash", () => isDead);
  const stored = await saver.get("r", "");
  await ports.settle(first.close({ drainMs: 0 }));
  const second = await inApp({ job }, saver, ports);
  await advanceUntil(ports, "the end", async () => (await saver.getRun("r"))?.state.status === "succeeded");
  return { seen, stored, output: await second.graphs.job.run("r").result() };
}

describe("a workflow's first checkpoint", () => {
  const keys = KeyRing.parse(`k:${btoa("k".repeat(32))}`);

  test.each<[string, () => Saver]>([
    ["plain", openStore],
    ["encrypted", () => encrypted(openStore(), { keys })],
  ])(
    "may be lost in a crash, and the task in flight gets the same time and random values again: %s",
    async (_, open) => {
      const { seen, stored, output } = await crashInTask(() => "start", open());
      expect(stored).toBeUndefined();
      expect(seen).toEqual([output, output]);
    },
  );

  test("has a seed that an encrypted store and the run's readers do not see", async () => {
    const inner = openStore();
    const saver = encrypted(inner, { keys });
    const app = await inApp({ job: workflow("job", () => 1) }, saver);
    await (await app.graphs.job.submit(0, { runId: "r" })).result();
    const { seed } = (await saver.getRun("r"))!.spec;
    expect(seed).toEqual(expect.any(String));
    expect(JSON.stringify([await inner.getRun("r"), await app.runs.get("r")])).not.toContain(seed);
  });

  test("does not wait for a slow task", async () => {
    const [ports, saver] = [virtualPorts(), openStore()];
    const started = Promise.withResolvers<void>();
    const job = workflow("job", (_: number, ctx) =>
      ctx.task("slow", () => {
        started.resolve();
        return never;
      }),
    );
    await (await inApp({ job }, saver, ports)).graphs.job.submit(0, { runId: "r" });
    await started.promise;
    await ports.advance(25);
    expect(await saver.get("r", "")).toBeDefined();
  });

  test.each(["a cleanup handler", "an input schema", "a subscriber"])(
    "precedes the first task with %s",
    async (reason) => {
      const saver = openStore();
      const options = {
        name: "job",
        ...(reason === "a cleanup handler" && { cleanup: () => {} }),
        ...(reason === "an input schema" && { input: z.number() }),
      };
      let isStored = false;
      const job = workflow(options, (_: number, ctx) =>
        ctx.task("look", async () => {
          isStored = (await saver.get("t", "")) !== undefined;
        }),
      );
      const app = await inApp({ job }, saver, virtualPorts());
      const streamMode = reason === "a subscriber" ? "checkpoints" : "values";
      await collect(app.graphs.job.stream(0, { threadId: "t", streamMode }));
      expect(isStored).toBe(true);
    },
  );

  test("precedes every other write of the run, even those of parallel tasks and for children", async () => {
    const saver = openStore();
    const early: string[] = [];
    let isStored = false;
    const slow = interceptSaver(saver, async (method, [first], call) => {
      const isChildLog = method === "putDocument" && (first as { key: string }).key.startsWith("child/");
      if (!isStored && (method === "putWrites" || isChildLog)) early.push(method);
      if (method !== "commit") return await call();
      await new Promise(setImmediate);
      const result = await call();
      isStored = true;
      return result;
    });
    const child = workflow("child", () => 3);
    const job = workflow("job", (_: number, ctx) =>
      Promise.all([ctx.runChild(child, 0), ctx.task("a", () => 1), ctx.task("b", () => 2)]),
    );
    const app = await inApp({ job, child }, slow);
    expect(await app.graphs.job.invoke(0, { threadId: "t" })).toEqual([3, 1, 2]);
    expect(early).toEqual([]);
  });

  test("is stored although the store refuses the result that it travels with", async () => {
    const saver = limited(openStore(), { maxValueBytes: 2_000 });
    const job = workflow("job", (_: number, ctx) => ctx.task("large", () => "x".repeat(3_000)));
    const app = await inApp({ job }, saver);
    await expect(app.graphs.job.invoke(0, { threadId: "t" })).rejects.toMatchObject({ code: "StateNotSerializable" });
    expect(await saver.get("t", "")).toBeDefined();
  });
});

describe("the outcome of a lone wait", () => {
  test.each<[string, (ctx: NodeRunContext) => unknown]>([
    ["sleep", (ctx) => ctx.sleep(5_000).then(() => "slept")],
    ["signal", (ctx) => ctx.waitForSignal("go")],
  ])("may be lost in a crash, and the task in flight gets the same values again: %s", async (_, wait) => {
    const { seen, stored, output } = await crashInTask(wait);
    expect(pendingInterrupts(stored!)).toHaveLength(1);
    expect(seen).toEqual([output, output]);
  });

  test("is stored first if a schema has changed the signal", async () => {
    let count = 0;
    const schema = z.string().transform((text) => `${text} ${++count}`);
    const { seen, output } = await crashInTask((ctx) => ctx.waitForSignal("go", { schema }));
    expect(output[0]).toBe("payload 1");
    expect(seen).toEqual([output, output]);
  });

  test("does not wait for a slow task", async () => {
    const [ports, saver] = [virtualPorts(), openStore()];
    let hasStarted = false;
    const job = workflow("job", async (_: number, ctx) => {
      await ctx.sleep(5_000);
      await ctx.task("slow", () => {
        hasStarted = true;
        return never;
      });
    });
    await (await inApp({ job }, saver, ports)).graphs.job.submit(0, { runId: "r" });
    await advanceUntil(ports, "the task", () => hasStarted);
    await ports.advance(25);
    expect(pendingInterrupts((await saver.get("r", ""))!)).toEqual([]);
  });

  test("has the present time if the run has been queued since its wake-up", async () => {
    const [ports, saver] = [virtualPorts(), openStore()];
    const released = Promise.withResolvers<void>();
    const job = workflow(
      { name: "job", concurrency: { limit: 1, releaseWhileWaiting: true } },
      async (sleeps: boolean, ctx) => {
        await (sleeps ? ctx.sleep(5_000) : ctx.task("hold", () => released.promise));
        return Date.now();
      },
    );
    const app = await inApp({ job }, saver, ports);
    const run = await app.graphs.job.submit(true, { runId: "r" });
    await until(async () => (await saver.getRun("r"))?.state.pause, { what: "the pause" });
    await app.graphs.job.submit(false);
    await ports.advance(60_000);
    const releasedMs = ports.clock.wallMs();
    released.resolve();
    expect(await ports.settle(run.result())).toBeGreaterThanOrEqual(releasedMs);
  });
});
