/** A run keeps its ID, its signals and its limits from its submission to its expiry, in virtual time. */

import { expect, test } from "vitest";
import { z } from "zod";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { maxUnconsumedMessages } from "../../../../src/run/store/wait-store-interface.ts";
import { RunExpiry } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { sampled } from "../../../support/seed.ts";

const minuteMs = 60_000;
const dayMs = 1_440 * minuteMs;

const nap = workflow("nap", async (sleepMs: number, ctx) => {
  await ctx.sleep(sleepMs, { id: "nap" });
  return ctx.runId;
});
const confirm = workflow("confirm", (_input: number, ctx) => ctx.waitForSignal("go", { timeoutMs: minuteMs }));

async function start<Graphs extends object>(graphs: Graphs) {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const app = await inApp(graphs, saver, ports);
  const settle = <T>(work: Promise<T>) => ports.settle(work, { limitMs: 3 * dayMs });
  return { graphs: app.graphs, runs: app.runs, ports, saver, settle };
}

test("expiry keeps a run that waited for longer than the TTL, until the TTL after its end", async () => {
  const { graphs, runs, ports, saver, settle } = await start({ nap });
  const sweep = () => settle(new RunExpiry(saver, { ttlMs: dayMs, ports }).sweep());
  await settle((await settle(graphs.nap.submit(2 * dayMs, { runId: "old", threadId: "t" }))).result());
  await settle((await settle(graphs.nap.submit(2_000, { runId: "new", threadId: "t" }))).result());

  expect(await sweep()).toBe(0);
  expect(await settle(graphs.nap.run("old").result())).toBe("old");
  await ports.advance(2 * dayMs);
  expect(await sweep()).toBe(1);
  expect((await settle(runs.list())).runs).toMatchObject([{ runId: "new", status: "succeeded" }]);
});

test.each(["report~wake1", "report~retry"])("the ID %s is refused", async (runId) => {
  const { graphs, runs, settle } = await start({ nap });

  await expect(settle(graphs.nap.submit(0, { runId }))).rejects.toThrow(invalidField("runId"));
  await expect(settle(runs.submit({ graph: "nap", input: 0, runId }))).rejects.toThrow(invalidField("runId"));
});

test("a repeated submission must have the same start time", async () => {
  const { graphs, ports, settle } = await start({ nap });
  const startAt = new Date(ports.clock.wallMs() + dayMs);
  const submit = (options: object) => settle(graphs.nap.submit(0, { runId: "post", ...options }));
  await submit({ startAt });

  expect((await submit({ startAt })).id).toBe("post");
  for (const options of [{ startAt: new Date(startAt.getTime() + 1) }, { delayMs: dayMs }, {}])
    await expect(submit(options)).rejects.toThrow(errorWith("AlreadyExists", { field: "runId" }));
});

test.each(sampled(["cancelled", "replaced"]))(
  "the next run does not take the signals of one that was %s",
  async (how) => {
    const { graphs, settle } = await start({ confirm });
    const submit = () => settle(graphs.confirm.submit(0, { threadId: "t", whenBusy: "interrupt", delayMs: minuteMs }));
    const first = await submit();
    for (let sent = 0; sent < maxUnconsumedMessages; sent++) await settle(first.signal("go", "first"));
    if (how === "cancelled") await settle(first.cancel());

    expect(await settle((await submit()).result())).toBeUndefined();
    const third = await submit();
    await settle(third.signal("go", "third"));
    expect(await settle(third.result())).toBe("third");
  },
);

test("chainLimits.timeoutMs ends a run that is waiting for a permit", async () => {
  const slow = workflow({ name: "slow", concurrency: 1 }, (_input: number, ctx) =>
    ctx.task("work", () => new Promise<void>((done) => ctx.ports.timers.after(60 * minuteMs, done))),
  );
  const { graphs, ports, settle } = await start({ slow });
  await settle(graphs.slow.submit(0));
  await ports.advance(1_000);
  const run = await settle(graphs.slow.submit(0, { chainLimits: { timeoutMs: 5 * minuteMs } }));

  await ports.advance(6 * minuteMs);

  expect(await settle(run.get())).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });
});

test("cancel returns once the attached descendants have ended", async () => {
  const middle = workflow("middle", (_input: number, ctx) => ctx.runChild(nap, dayMs));
  const root = workflow("root", (_input: number, ctx) => ctx.runChild(middle, 0));
  const { graphs, runs, ports, settle } = await start({ root, middle, nap });
  for (const cancel of [(id: string) => graphs.root.run(id).cancel(), (id: string) => runs.cancel(id)]) {
    const { id } = await settle(graphs.root.submit(0));
    await ports.advance(minuteMs);

    const page = await settle<{ runs: readonly { status: string }[] }>(cancel(id).then(() => runs.list()));

    expect(new Set(page.runs.map(({ status }) => status))).toEqual(new Set(["cancelled"]));
  }
});

test("a timeline spans the run's answers, and `after` skips the events before one", async () => {
  const ask = workflow("ask", async (_input: number, ctx) => {
    await ctx.task("before", () => 1);
    await ctx.interrupt("Name?", { id: "name", schema: z.string() });
    await ctx.task("after", () => 1);
  });
  const { runs, settle } = await start({ ask });
  await settle(runs.submit({ graph: "ask", runId: "r", input: 0 }).then(() => runs.wait("r")));
  const paused = await settle(runs.getTimeline({ runId: "r" }));
  await expect(settle(runs.resume({ threadId: "r", answer: 7 }))).rejects.toThrow(errorWith("InvalidArgument"));
  const { after } = await settle(runs.resume({ threadId: "r", answer: "Ada" }));

  const join = async (position = {}) => {
    const frames: unknown[] = [];
    for await (const frame of runs.join("r", { ...position, events: ["checkpoints"] })) frames.push(frame);
    return frames;
  };
  const [frames, all] = [await settle(join({ after })), await settle(join())];
  const whole = await settle(runs.getTimeline({ runId: "r" }));
  const rest = await settle(runs.getTimeline({ runId: "r", after: paused.cursor }));

  expect(frames).toEqual(all.slice(1));
  expect(frames.at(-1)).toMatchObject({ type: "end", run: { runId: "r", status: "succeeded" } });
  expect(whole.segments.map(({ status }) => status)).toEqual(["interrupted", "succeeded"]);
  expect([...paused.steps, ...rest.steps]).toEqual(whole.steps);
});
