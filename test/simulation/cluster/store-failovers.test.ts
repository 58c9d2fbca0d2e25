/** Waits, children and held input on a simulated cluster whose store keeps going back in time (P32, P33). */
import { describe, expect, test } from "vitest";
import type { NodeContext } from "../../../src/engine/graph/nodes/node-context.ts";
import { Annotation, entrypoint, MemorySaver, Send, START, StateGraph } from "../../../src/mod.ts";
import type { SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { generator, givenSeed, isLong } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";
import { StoreFailovers } from "./store-failovers.ts";

const failoversMs = 30_000;
const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
/** Differs in every execution, which shows whether a result was computed from a lost one. */
const draw = (ctx: NodeContext) => ctx.ports.ids.next();

function createPlans() {
  const listener = entrypoint("listener", async (_: unknown, ctx) => {
    const first = await ctx.task("draw", () => draw(ctx));
    const copy = await ctx.task("copy", () => first);
    await ctx.sleep(1_200);
    const received = [];
    while (received.length < 3) received.push(await ctx.waitForSignal("tick"));
    const answer = ctx.interrupt("ok?", { timeoutMs: 1_200, onTimeout: "expired" });
    return { isConsistent: first === copy, received, answer };
  });

  const fan = new StateGraph({ token: Annotation<string>(), copies: list() })
    .addNode("draw", (_, ctx) => ({ token: draw(ctx) }))
    .addNode<string>("copy", (token) => ({ copies: [token] }))
    .addNode("nap", (_, ctx) => ctx.sleep(1_600))
    .addEdge(START, "draw")
    .addConditionalEdges("draw", ({ token }) => [new Send("copy", token), new Send("copy", token), "nap"], [
      "copy",
      "nap",
    ])
    .compile({ name: "fan" });

  const echo = entrypoint("echo", async (text: string, ctx) => {
    if (text.startsWith("slow")) await ctx.sleep(1_600);
    return text === "signal" ? await ctx.waitForSignal("text") : text;
  });

  /** Returns whether each child gave back what it was given. */
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    const call = async (prefix: string) => {
      const text = prefix + (await ctx.task("draw", () => draw(ctx)));
      return (await ctx.runChild(echo, text)) === text;
    };
    const results = [await call("quick"), await call("slow"), await call("large".repeat(1_000))];
    const handle = await ctx.startChild(echo, "signal");
    await ctx.sleep(1_600);
    await ctx.signalChild(handle, "text", "sent");
    return [...results, (await ctx.waitForChild(handle)) === "sent"];
  });

  const jobs = new StateGraph({ job: Annotation<number>(), log: list() })
    .addNode("open", ({ job }) => ({ log: [`open ${job}`] }))
    .addNode("close", async ({ job }, ctx) => {
      for (let naps = 0; naps < job % 3; naps++) await ctx.sleep(1_600);
      return { log: [`close ${job}`] };
    })
    .addEdge(START, "open")
    .addEdge("open", "close")
    .compile({ name: "jobs" });

  return [listener, fan, echo, parent, jobs].map(({ plan }) => plan);
}

function start(seed: number, isLikePostgres: boolean) {
  const sim = new Simulator(generator(seed));
  const cluster = new ChaoticCluster(sim, { graphs: createPlans() });
  const { store } = cluster.world;
  const failovers = new StoreFailovers(cluster.world, failoversMs, isLikePostgres);
  const saver = new MemorySaver({ store });
  cluster.startAll();
  cluster.checkAtRandomMoments(seed);

  /** Repeats a request only if a failover has lost it, because a repetition could wake what nothing else would. */
  const send = async (request: Parameters<ChaoticCluster["call"]>[0], isStored: () => boolean) => {
    for (let isKept = false; !isKept; ) {
      await cluster.call(request);
      await failovers.replicated();
      isKept = isStored();
    }
  };
  const submit = (request: SubmitRequest & { runId: string }) =>
    send(
      (api) => api.submit({ ...request, maxAttempts: 100 }),
      () => store.runs.has(request.runId),
    );
  /** Returns the status of each run's work once all of it has ended, or when even the scan for held runs is overdue. */
  const finish = async (runIds: readonly string[]) => {
    let statuses: (string | undefined)[] = [];
    do {
      await sim.run(() => false, 2_000);
      const runs = await Promise.all(runIds.map((runId) => saver.getRun(runId)));
      statuses = runs.map((run) => run?.state.outcome?.error?.message ?? run?.state.status);
    } while (statuses.some((status) => status !== "succeeded") && sim.nowMs < failoversMs + 90_000);
    return { statuses, problems: sim.problems, hasFailedOver: failovers.count > 0 };
  };
  const succeeded = (runIds: readonly string[]) => ({
    statuses: runIds.map(() => "succeeded"),
    problems: [],
    hasFailedOver: true,
  });
  const valuesOf = async (threadId: string) => threadState((await saver.get(threadId, ""))!, false).values;
  return { sim, store, saver, failovers, send, submit, finish, succeeded, valuesOf };
}

async function checkParents(seed: number, isLikePostgres: boolean, mayLoseChild = false): Promise<void> {
  const { sim, failovers, submit, finish, succeeded, valuesOf } = start(seed, isLikePostgres);
  const runIds = ["a", "b"];
  for (const [index, runId] of runIds.entries())
    sim.after(index * 5_000, () => void submit({ graph: "parent", runId }));

  const { statuses, ...rest } = await finish(runIds);
  // The protocol repairs one failover for each operation. After two, a parent may fail, but gets no wrong result.
  const mayFail = (runId: string) => mayLoseChild && failovers.parentsOfTwiceLostChildren.has(runId);
  const kept = runIds.filter(
    (runId, index) => !(mayFail(runId) && statuses[index]?.endsWith("lost in a store failover")),
  );
  expect({ ...rest, statuses: kept.map((runId) => statuses[runIds.indexOf(runId)]) }).toEqual(succeeded(kept));
  for (const runId of kept) expect(await valuesOf(runId)).toEqual([true, true, true, true]);
}

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 300 : 4 }, (_, index) => index + 1) : [replayed];

test.each([
  ["loses a large result and its entry while the parent reads it", 13],
  ["does so to the second parent", 40],
  ["loses a large result that its writer then stores again", 2],
  ["loses the parent's admission, whose worker still starts a child", 31],
  ["loses a signal whose call the parent then stores as finished", 15],
  ["loses the parent's first commit, before another makes it replay", 11],
  ["loses a child's admission twice", 148],
])("parents continue after a failover that %s", (_title, seed) => checkParents(seed, false));

const cases = seeds.flatMap((seed) => [[seed, false] as const, [seed, true] as const]);

describe.each(cases)("seed %i, like Postgres: %s", (seed, isLikePostgres) => {
  test("every wait ends, and every signal that survived arrives once and in order", async () => {
    const { sim, store, saver, send, submit, finish, succeeded, valuesOf } = start(seed, isLikePostgres);
    const threadIds = ["a", "b"];
    void Promise.all(
      threadIds.map(async (threadId) => {
        await submit({ graph: "listener", runId: threadId });
        for (const payload of [1, 2, 3]) {
          await sim.sleep(sim.between(0, 4_000));
          await send(
            (api) => api.signal({ threadId, name: "tick", payload, idempotencyKey: `${payload}` }),
            () => store.threads.get(threadId)?.mailbox?.count === payload,
          );
        }
      }),
    );

    expect(await finish(threadIds)).toEqual(succeeded(threadIds));
    for (const threadId of threadIds) {
      expect(await valuesOf(threadId)).toEqual({ isConsistent: true, received: [1, 2, 3], answer: "expired" });
      expect((await saver.waits.readMail(threadId)).messages).toEqual([]);
    }
  });

  test("no task's result outlives the state that it was computed from", async () => {
    const { sim, submit, finish, succeeded, valuesOf } = start(seed, isLikePostgres);
    const runIds = ["a", "b", "c", "d", "e", "f"];
    for (const [index, runId] of runIds.entries()) sim.after(index * 2_000, () => void submit({ graph: "fan", runId }));

    expect(await finish(runIds)).toEqual(succeeded(runIds));
    for (const runId of runIds) {
      const { token, copies } = (await valuesOf(runId)) as { token: string; copies: string[] };
      expect(copies).toEqual([token, token]);
    }
  });

  test("every parent gets the results of its own children", () => checkParents(seed, isLikePostgres, true));

  test("every held run gets its turn, once and in order", async () => {
    const { sim, submit, finish, succeeded, valuesOf } = start(seed, isLikePostgres);
    const numbers = [1, 2, 3, 4, 5, 6];
    void (async () => {
      for (const job of numbers) {
        await submit({ graph: "jobs", threadId: "t", runId: `job${job}`, input: { job }, whenBusy: "hold" });
        await sim.sleep(sim.between(0, 2_000));
      }
    })();

    const runIds = numbers.map((job) => `job${job}`);
    expect(await finish(runIds)).toEqual(succeeded(runIds));
    expect(await valuesOf("t")).toMatchObject({ log: numbers.flatMap((job) => [`open ${job}`, `close ${job}`]) });
  });
});
