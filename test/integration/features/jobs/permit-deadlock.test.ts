import { AsyncLocalStorage } from "node:async_hooks";
import { expect, test, vi } from "vitest";
import { connectRuns } from "../../../../adapters/edge/mod.ts";
import { type JobOptions, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { tokenAccess } from "../../../../src/run/auth/bearer-tokens.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { createDeployment } from "../job-apps.ts";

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

/** Connects to an app's handler, which cannot see the async context of the calling task. */
async function connectTo(app: Pick<App, "handler">, name: string, tenant?: string) {
  const token = "a-token-of-one-tenant";
  const access = tenant ? tokenAccess([{ subject: "job", token, actions: ["read", "run"], tenant }]) : "open";
  const [handler, outsideTasks] = [app.handler({ access }), AsyncLocalStorage.snapshot()];
  const fetch = (url: string | Request, init?: RequestInit) => outsideTasks(() => handler(new Request(url, init)));
  const url = "http://localhost";
  const [graph, runs] = [await connectGraph(name, { url, fetch, token }), connectRuns(url, { fetch, token })];
  await runs.getPermissions?.({});
  const drain = async (items: AsyncIterable<unknown>) => {
    for await (const _ of items);
  };
  const input = {} as never;
  return {
    invoke: (runId: string) => graph.invoke(input, { threadId: runId }),
    stream: (runId: string) => drain(graph.stream(input, { threadId: runId })),
    result: async (runId: string) => (await graph.submit(input, { runId })).result(),
    watch: async (runId: string) => drain((await graph.submit(input, { runId })).watch()),
    "runs.wait": async (runId: string) => runs.wait((await graph.submit(input, { runId })).id),
    "runs.join": async (runId: string) => drain(runs.join((await graph.submit(input, { runId })).id)),
  };
}

type RemoteWait = keyof Awaited<ReturnType<typeof connectTo>>;

/** The run "outer" waits through a server for a run of its own workflow. Returns what became of that wait. */
async function waitRemotely(
  options: JobOptions<object>,
  how: RemoteWait,
  store: "same" | "other" = "same",
  tenant?: string,
) {
  const { ports, start } = createDeployment();
  const awaitedId = store === "same" ? "awaited" : "outer";
  const job = workflow({ name: "job", ...options }, async ({ waits }: { readonly waits?: true }, ctx) => {
    const wait = (): Promise<unknown> => remote[how](awaitedId);
    const outcome = () =>
      wait().then(
        () => "allowed",
        (thrown) => String(thrown.details?.reason ?? thrown),
      );
    return waits ? await ctx.task("wait", outcome) : "done";
  });
  const app = await start({ job });
  const server = store === "same" ? app : await createDeployment().start({ job }, { ports });
  const remote = await connectTo(server, "job", tenant);
  const outer = app.graphs.job.submit({ waits: true }, { runId: "outer", ...(tenant && options.key && { tenant }) });
  return await ports.settle(
    outer.then((run) => run.result()),
    { limitMs: 120_000 },
  );
}

test.each<RemoteWait>([...handleWaits, "invoke", "stream"])("%s through a server lends the permit", async (how) => {
  expect(await waitRemotely({ concurrency: 1 }, how)).toBe("allowed");
});

test.each(handleWaits)("%s through a server is refused if the caller holds the key in that store", async (how) => {
  expect(await waitRemotely({ key: () => "k" }, how)).toBe("permit-deadlock");
  expect(await waitRemotely({ key: () => "k" }, how, "other")).toBe("allowed");
});

test.each<RemoteWait>([...handleWaits, "invoke", "stream"])(
  "%s with a tenant's token lends the permit",
  async (how) => {
    expect(await waitRemotely({ concurrency: 1 }, how, "same", "acme")).toBe("allowed");
  },
);

test.each(handleWaits)("%s with a tenant's token is refused if the caller holds the key", async (how) => {
  expect(await waitRemotely({ key: () => "k" }, how, "same", "acme")).toBe("permit-deadlock");
  expect(await waitRemotely({ key: () => "k" }, how, "other", "acme")).toBe("allowed");
});

test.each(["result", "runs.wait", "runs.join"] as const)("%s obeys its signal if the server hangs", async (how) => {
  const { ports, start } = createDeployment();
  const abort = new AbortController();
  const job = workflow({ name: "waits-for-hung-server", key: () => "k" }, (_: 0, ctx) =>
    ctx.task("wait", async () => void (await Promise.allSettled([waits[how](abort.signal)]))),
  );
  const app = await start({ job });
  let send: (request: Request) => Promise<Response> = app.handler({ access: "open" });
  const fetch = (url: string | Request, init?: RequestInit) => send(new Request(url, init));
  const url = "http://localhost";
  const [graph, runs] = [await connectGraph("waits-for-hung-server", { url, fetch }), connectRuns(url, { fetch })];
  const waits: Record<typeof how, (signal: AbortSignal) => Promise<unknown>> = {
    result: (signal) => graph.run("awaited").result({ signal }),
    "runs.wait": (signal) => runs.wait("awaited", {}, signal),
    "runs.join": (signal) => runs.join("awaited", {}, signal)[Symbol.asyncIterator]().next(),
  };
  send = ({ signal }) => {
    abort.abort();
    return signal.aborted ? Promise.reject(signal.reason) : new Promise(() => undefined);
  };
  const run = await ports.settle(app.graphs.job.submit(0));
  await expect(ports.settle(run.result(), { limitMs: 10_000 })).resolves.toBeUndefined();
});

test.each([
  ["invoke", "invoke"],
  ["invoke", "child"],
  ["result", "result"],
  ["child", "result", "child"],
  ["result", "child", "invoke", "result"],
] as const)("holders lend their permits through runs outside their limit: %s, %s", async (...steps) => {
  const { ports, start, openStore } = createDeployment();
  const busy = { now: 0, peak: 0 };
  const descend = async (level: number, ctx: WorkflowContext): Promise<void> => {
    const name = level + 1 === steps.length ? "limited" : "free";
    if (steps[level] === "child") return await ctx.runChild({ limited, free }[name], level + 1);
    await ctx.task("below", async () => {
      if (steps[level] === "invoke") await app.graphs[name].invoke(level + 1, { threadId: `${ctx.threadId}-below` });
      else await (await app.graphs[name].submit(level + 1)).result();
    });
  };
  const limited = workflow({ name: "limited", concurrency: 2 }, async (level: number, ctx): Promise<void> => {
    await ctx.task("work", async () => {
      busy.peak = Math.max(busy.peak, ++busy.now);
      await sleep(ports.timers, 1_000);
      busy.now--;
    });
    if (level === 0) await descend(level, ctx);
  });
  const free = workflow("free", descend);
  const app = await start({ limited, free });
  const roots = ["a", "b", "c"].map((threadId) => app.graphs.limited.invoke(0, { threadId }));
  await ports.settle(Promise.all(roots), { limitMs: 120_000 });
  expect(busy.peak).toBe(2);
  await ports.advance(15_000);
  for (const prefix of ["line/", "inline/", "linecheck/"])
    expect(await openStore().listDocuments({ prefix, limit: 1 })).toEqual([]);
});

test.each([
  ["eu-west-1", 1],
  ["us-east-1", 1],
  ["us-east-1", 5],
])("a holder in %s lends its permit %i levels below a run with a narrower rule", async (region, depth) => {
  const { ports, start, openStore } = createDeployment("eu-west-1");
  const concurrency = { name: "vendor", limit: 1 };
  const leaf = workflow({ name: "restricted-leaf", concurrency }, (text: string) => text.length);
  const restricted = workflow("restricted", async (level: number, ctx): Promise<number> => {
    await ctx.sleep(5_000);
    return await (level > 1 ? ctx.runChild(restricted, level - 1) : ctx.runChild(leaf, "private"));
  });
  const holder = workflow({ name: "unrestricted-holder", concurrency }, (_: number, ctx) =>
    ctx.task("wait", async (): Promise<unknown> => await eu.graphs.restricted.run("awaited").result()),
  );
  const store = openStore();
  const reads = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "listDocuments")];
  // The other replica reads the store's reminders as often as it would in real time.
  const { skipsPeriodicChecks: _skips, ...pollingPorts } = ports;
  const eu = await start({ restricted, leaf }, { ports: pollingPorts });
  const app = await start({ holder }, { store, region });
  await ports.settle(eu.graphs.restricted.submit(depth, { runId: "awaited", residency: "eu" }));
  const run = await ports.settle(app.graphs.holder.submit(0));
  expect(await ports.settle(run.result(), { limitMs: 600_000 })).toBe(7);
  const read = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
  const hasReadLog = read.flat().some((document) => document && Buffer.from(document.value).includes("private"));
  if (region === "us-east-1") expect(hasReadLog).toBe(false);
});
