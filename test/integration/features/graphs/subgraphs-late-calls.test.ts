// @isolate a refused call adds a listener to the process
/** Calls without `ctx` from code that has outlived its node. */

import { describe, expect, it, vi } from "vitest";
import {
  Agent,
  Annotation,
  Command,
  entrypoint,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
  task,
} from "../../../../src/mod.ts";
import { scriptedModel, virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { settle } from "../../../unit/engine/policy/async-helpers.ts";
import { collect, thread } from "../helpers.ts";

const refused = { code: "Cancelled", details: { reason: "caller-stopped" } };
const echo = entrypoint("echo", (text: string) => text);
const retryPolicy = { maxAttempts: 2, initialInterval: 1, retryOn: () => true };
const never = () => new Promise<never>(() => undefined);
const fail = () => Promise.reject(new Error("down"));

interface Scene {
  readonly ctx: NodeContext;
  /** Leaves the late call behind in the current async context. Only its first use counts. */
  leave(): void;
  cancel(): void;
}
type Case = [name: string, node: (scene: Scene) => unknown, policies?: object];

/** Runs a node, and after the end of its run makes the call that it left behind. */
async function callLate([, node, policies]: Case, call: () => Promise<unknown>, isStored = true): Promise<unknown> {
  const ended = Promise.withResolvers<void>();
  const abort = new AbortController();
  let late: Promise<unknown> | undefined;
  const leave = () => {
    late ??= ended.promise.then(call);
  };
  await new StateGraph({ unused: Annotation() })
    .addNode("n", async (_, ctx) => void (await node({ ctx, leave, cancel: () => abort.abort() })), policies)
    .addEdge(START, "n")
    .compile(isStored ? { checkpointer: new MemorySaver() } : {})
    .invoke({}, { ...thread, signal: abort.signal })
    .catch(() => undefined);
  await settle();
  ended.resolve();
  return await late;
}

const leaveAnd = (end: (scene: Scene) => unknown) => (scene: Scene) => {
  scene.leave();
  return end(scene);
};
const hang = leaveAnd(never);
const paused: Case = ["a node that paused", leaveAnd(({ ctx }) => ctx.interrupt("Pay?"))];

const cutOff: Case[] = [
  paused,
  ["a node that failed", leaveAnd(fail)],
  ["a node that timed out", hang, { timeout: 5 }],
  ["a node that returned after its cancellation", leaveAnd(({ cancel }) => cancel())],
  ["an attempt whose retry returned", leaveAnd(({ ctx }) => ctx.retryAttempt === 1 && fail()), { retryPolicy }],
  ["a task that paused", (scene) => scene.ctx.task("t", () => paused[1](scene))],
  ["a task that timed out", (scene) => scene.ctx.task({ name: "t", timeout: 5 }, () => hang(scene)).catch(String)],
  [
    "a subgraph that failed",
    (scene) =>
      entrypoint("inner", () => leaveAnd(fail)(scene))
        .invoke(1)
        .catch(String),
  ],
];

const finished: Case[] = [
  ["a node that returned", ({ leave }) => leave(), { timeout: 60_000 }],
  ["a retry that returned", ({ ctx, leave }) => (ctx.retryAttempt === 1 ? fail() : leave()), { retryPolicy }],
  ["a finished task of a node that paused", ({ ctx, leave }) => ctx.task("t", leave).then(() => ctx.interrupt("Pay?"))],
  [
    "a finished task of a node that timed out",
    ({ ctx, leave }) => ctx.task({ name: "t", timeout: 60_000 }, async () => leave()).then(never),
    { timeout: 100 },
  ],
  ["a finished subgraph of a node that failed", ({ leave }) => entrypoint("inner", leave).invoke(1).then(fail)],
  ["a task that was not awaited", (scene) => Promise.race([scene.ctx.task("t", () => hang(scene)), settle()])],
  [
    "a subgraph that was not awaited",
    (scene) =>
      new Promise((started) => {
        void entrypoint("inner", () => Promise.all([hang(scene), started(undefined)])).invoke(1);
      }),
  ],
];

describe.each([true, false])("with a store: %s", (isStored) => {
  it.each(cutOff)("refuses a call from %s", async (...scenario) => {
    await expect(callLate(scenario, () => echo.invoke("ran"), isStored)).rejects.toMatchObject(refused);
  });

  it("refuses the remaining jobs of a limiter", async () => {
    const limit = createLimiter();
    const started: string[] = [];
    const node = ({ cancel }: Scene) => {
      const pay = entrypoint("pay", (who: string) => {
        started.push(who);
        cancel();
      });
      return Promise.all(["a", "b", "c"].map((who) => limit(() => pay.invoke(who))));
    };
    await callLate(["", node], never, isStored);
    await limit(settle);
    expect(started).toEqual(["a"]);
  });

  it.each(["node", "branch"])("refuses a call that a %s awaits, and later ones", async (awaiter) => {
    const lookup = Promise.withResolvers<void>();
    const outcome = Promise.withResolvers<unknown>();
    const work = async () => {
      await lookup.promise;
      outcome.resolve(await echo.invoke("ran").catch((error) => error));
    };
    const node = leaveAnd(() => (awaiter === "node" ? work() : Promise.all([work(), fail()])));
    const later = () => {
      lookup.resolve();
      return outcome.promise.then(() => echo.invoke("ran"));
    };
    await expect(callLate(["", node, { timeout: 20 }], later, isStored)).rejects.toMatchObject(refused);
    expect(await outcome.promise).toMatchObject(refused);
  });

  it.each(finished)("starts an independent run from %s", async (...scenario) => {
    expect(await callLate(scenario, () => echo.invoke("ran"), isStored)).toBe("ran");
  });
});

const agent = Agent.builder("agent").llm(scriptedModel([])).build();

it.each<[string, () => Promise<unknown>]>([
  ["invoke with options", () => echo.invoke("ran", { maxSteps: 5 })],
  ["stream", () => collect(echo.stream("ran"))],
  ["agent.invoke", () => agent.invoke("Pay")],
  ["agent.streamText", () => collect(agent.streamText("Pay"))],
])("refuses %s after a pause", async (_, call) => {
  await expect(callLate(paused, call)).rejects.toMatchObject(refused);
});

it("does not run a task function after a pause", async () => {
  const pay = vi.fn();
  await expect(callLate(paused, task("pay", pay))).rejects.toThrow("pausing");
  expect(pay).not.toHaveBeenCalled();
});

it("starts a call that names its thread after a pause", async () => {
  expect(await callLate(paused, () => echo.invoke("ran", { threadId: "own" }))).toBe("ran");
});

/** Runs one job at a time, in its caller's async context. */
function createLimiter() {
  let idle: Promise<unknown> = Promise.resolve();
  return <T>(job: () => Promise<T>): Promise<T> => {
    const result = idle.then(job);
    idle = result.catch(() => undefined);
    return result;
  };
}

it("pays each customer once, as the run's user, through a shared limiter and a pause", async () => {
  const paid: string[] = [];
  const limit = createLimiter();
  const lookup = Promise.withResolvers<void>();
  const pay = entrypoint("pay", (who: string, ctx) => paid.push(`${who} ${ctx.threadId} ${ctx.user}`));
  const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (_: number, ctx) => {
    await pay.invoke("first");
    const payments = ["a", "b"].map((who) => limit(() => lookup.promise.then(() => pay.invoke(who))));
    ctx.interrupt("Continue?");
    await Promise.all(payments);
  });
  const config = { threadId: "t", user: "eve" };
  await graph.invoke(1, config);
  lookup.resolve();
  await limit(settle);
  await graph.invoke(new Command({ resume: true }), config);
  expect(paid).toEqual(["first t eve", "a t eve", "b t eve"]);
});

it("makes the call of a suspended parent once, when it has woken", async () => {
  const ports = virtualPorts();
  const delay = (ms: number) => new Promise<void>((resolve) => ports.timers.after(ms, resolve));
  const paid: string[] = [];
  const pay = entrypoint("pay", (_: number, ctx) => paid.push(ctx.threadId));
  const started = Promise.withResolvers<void>();
  const child = entrypoint("child", (_: number) => {
    started.resolve();
    return delay(60_000);
  });
  const parent = entrypoint("parent", async (_: number, ctx) => {
    await pay.invoke(0);
    await Promise.allSettled([ctx.runChild(child, 1), delay(20_000).then(() => pay.invoke(1))]);
  });
  const { graphs } = await inApp({ parent, child }, undefined, ports);
  const result = graphs.parent.invoke(1, { threadId: "t" });
  await ports.settle(started.promise);
  await ports.clock.advance(50_000);
  await ports.settle(result);
  expect(paid).toEqual(["t", "t"]);
});
