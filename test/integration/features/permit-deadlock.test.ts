import { expect, test } from "vitest";
import { type JobOptions, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { createDeployment } from "./job-apps.ts";

interface Job {
  readonly account: string;
  /** The caller's way to reach the task that waits. */
  readonly via?: "task" | "child" | "detached";
}

type Wait = keyof ReturnType<typeof defineWaits>;
type App = Awaited<ReturnType<typeof setup>>["app"];

function defineWaits(app: App, job: Job) {
  const { inner } = app.graphs;
  const drain = async (items: AsyncIterable<unknown>) => {
    for await (const _ of items);
  };
  return {
    invoke: () => inner.invoke(job, { threadId: "inner" }),
    stream: () => drain(inner.stream(job, { threadId: "inner" })),
    result: async () => (await inner.submit(job)).result(),
    "result on a named thread": async () => (await inner.submit(job, { threadId: "inner" })).result(),
    watch: async () => drain((await inner.submit(job)).watch()),
    "runs.wait": async () => app.runs.wait((await inner.submit(job)).id),
    "runs.join": async () => drain(app.runs.join((await inner.submit(job)).id)),
    submit: () => inner.submit(job),
    async "first snapshot"() {
      for await (const _ of (await inner.submit(job)).watch()) break;
    },
  };
}

/** A run of `inner` with `via` holds the key or a permit, and waits for another one in a task of its own or of a descendant. */
async function setup(options: JobOptions<Job>, wait: () => Promise<unknown>) {
  const { ports, start } = createDeployment();
  const outcome = Promise.withResolvers<unknown>();
  const attempt = () =>
    wait().then(
      () => outcome.resolve("allowed"),
      (thrown) => outcome.resolve(thrown.details?.reason ?? thrown),
    );
  const helper = workflow("helper", (_: string, ctx) => ctx.task("wait", attempt));
  const inner = workflow({ name: "inner", ...options }, async ({ via }: Job, ctx): Promise<string> => {
    if (via === "task") await ctx.task("wait", attempt);
    if (via === "child") await ctx.runChild(helper, "");
    if (via === "detached")
      await ctx.startChild(helper, "", { detached: true }).then(() => ctx.sleep(60_000, { id: "nap" }));
    return "done";
  });
  return { app: await start({ inner, helper }), ports, outcome: outcome.promise };
}

async function tryToWait(
  options: JobOptions<Job>,
  how: Wait,
  via: NonNullable<Job["via"]>,
  account = "acme",
): Promise<unknown> {
  const { app, ports, outcome } = await setup(options, (): Promise<unknown> => defineWaits(app, { account })[how]());
  await ports.settle(app.graphs.inner.submit({ account: "acme", via }));
  const result = await ports.settle(outcome);
  // The line must still move.
  expect(await ports.settle(app.graphs.inner.submit({ account: "acme" }).then((run) => run.result()))).toBe("done");
  return result;
}

const key = (job: Job) => job.account;
const handleWaits = ["result", "watch", "runs.wait", "runs.join"] as const;

test.each([...handleWaits, "invoke", "stream", "result on a named thread"] as const)(
  "%s is refused if the caller or its parent holds the only permit",
  async (how) => {
    expect(await tryToWait({ concurrency: 1 }, how, "task")).toBe("permit-deadlock");
    expect(await tryToWait({ concurrency: { name: "vendor", limit: 1, key } }, how, "child")).toBe("permit-deadlock");
  },
);

test.each(handleWaits)("%s is refused if the caller or its parent holds the key", async (how) => {
  expect(await tryToWait({ key }, how, "task")).toBe("permit-deadlock");
  expect(await tryToWait({ key }, how, "child")).toBe("permit-deadlock");
});

test("a run that joins its own key cannot wait for itself", async () => {
  expect(await tryToWait({ key, whenBusy: "join" }, "result", "task")).toBe("permit-deadlock");
});

test.each<[string, ...Parameters<typeof tryToWait>]>([
  ["it only submits", { key, concurrency: 1 }, "submit", "task"],
  ["it reads only the first snapshot", { key }, "first snapshot", "task"],
  ["a permit is left", { concurrency: 2 }, "invoke", "task"],
  ["the concurrency key differs", { concurrency: { limit: 1, key } }, "invoke", "task", "other"],
  ["the key differs", { key }, "result", "task", "other"],
  ["it is detached from the holder", { key, concurrency: 1 }, "result", "detached"],
  ["its parent gives the permit back", { concurrency: { limit: 1, releaseWhileWaiting: true } }, "invoke", "child"],
])("a task may call a workflow of its own limit or key if %s", async (_, ...args) => {
  expect(await tryToWait(...args)).toBe("allowed");
});

type Below = "invoke" | "stream" | "result" | "result behind a key" | "runs.wait";

/** Runs three crawls under a limit of 2. Every run above the leaves waits for a further run of that limit. */
async function crawl(how: Below, depth: number, concurrency: Exclude<JobOptions<number>["concurrency"], undefined>) {
  const { ports, start, openStore } = createDeployment();
  const busy = { now: 0, peak: 0 };
  const work = async () => {
    busy.peak = Math.max(busy.peak, ++busy.now);
    await sleep(ports.timers, 1_000);
    busy.now--;
  };
  async function awaitBelow(level: number, threadId: string): Promise<void> {
    const { page, keyed } = app.graphs;
    if (how === "invoke") await page.invoke(level, { threadId });
    if (how === "stream") for await (const _ of page.stream(level, { threadId }));
    if (how === "result") await (await page.submit(level)).result();
    if (how === "runs.wait") await app.runs.wait((await page.submit(level)).id);
    if (how === "result behind a key") await keyed.submit(0).then(async () => (await keyed.submit(0)).result());
  }
  const page = workflow({ name: "page", concurrency }, async (level: number, ctx) => {
    await ctx.task("work", work);
    if (level > 0) await ctx.task("below", () => awaitBelow(level - 1, `${ctx.threadId}-below`));
    return "done";
  });
  const keyed = workflow({ name: "keyed", key: () => "k", concurrency }, (_: number, ctx) => ctx.task("work", work));
  const app = await start({ page, keyed });
  const roots = ["a", "b", "c"].map((threadId) => app.graphs.page.invoke(depth, { threadId }));
  expect(await ports.settle(Promise.all(roots))).toEqual(["done", "done", "done"]);
  expect(busy.peak).toBe(2);
  await ports.advance(15_000);
  for (const prefix of ["line/", "inline/", "linecheck/"])
    expect(await openStore().listDocuments({ prefix, limit: 1 })).toEqual([]);
}

test.each<Below>(["invoke", "stream", "result", "result behind a key", "runs.wait"])(
  "the holders of all permits lend them to the runs that they await with %s",
  (how) => crawl(how, 1, { name: "vendor", limit: 2 }),
);

test.each([{ limit: 2 }, { limit: 2, releaseWhileWaiting: true }, { limit: 2, key: () => "host" }])(
  "a run with a lent permit of %j lends it on",
  (concurrency) => crawl("invoke", 3, concurrency),
);
