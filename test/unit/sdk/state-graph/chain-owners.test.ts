/** An application compiles a graph for each request, with that request's user in its closures. */
import process from "node:process";
import { expect, test, vi } from "vitest";
import { Command, entrypoint, MemorySaver, type NodeRunContext } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { generator } from "../../../support/seed.ts";

type Step = "sleep" | "timeout" | "child" | "detached" | "signal";

function createApp(name: string, checkpointer = new MemorySaver(), seed = 1) {
  const ports = virtualPorts({ seed });
  const effects: string[] = [];
  const compile = (user: string, steps: readonly (readonly [Step, number])[] = [], version = "1") => {
    const record = (ctx: NodeRunContext, caller: string) => ctx.task("record", () => effects.push(`${caller}:${user}`));
    const child = entrypoint(`${name}-child`, async ([caller, ms]: [string, number], ctx) => {
      await ctx.sleep(ms);
      await record(ctx, caller);
    });
    return entrypoint({ name, version, checkpointer, ports }, async (caller: string, ctx) => {
      for (const [step, ms] of steps) {
        if (step === "sleep") await ctx.sleep(ms);
        else if (step === "timeout") await ctx.waitForSignal("never", { timeoutMs: ms });
        else if (step === "signal") await ctx.waitForSignal("go");
        else if (step === "child") await ctx.runChild(child, [caller, ms]);
        else await ctx.startChild(child, [caller, ms], { detached: true });
        await record(ctx, caller);
      }
    });
  };
  const advance = (ms: number) => ports.settle(sleep(ports.timers, ms));
  return { ports, effects, compile, advance };
}

test.each(Array.from({ length: 16 }, (_, index) => index + 1))(
  "each run keeps its own instance (seed %i)",
  async (seed) => {
    const random = generator(seed);
    const pick = <T>(...items: T[]) => items[Math.floor(random() * items.length)]!;
    const { ports, effects, compile, advance } = createApp("per-request");
    const expected: string[] = [];
    const serve = async (user: string) => {
      const call = pick("invoke", "stream", "return");
      const kinds: Step[] = ["sleep", "timeout", "child", "detached", call === "return" ? "sleep" : "signal"];
      const steps = [1, 2, 3].map(() => [pick(...kinds), pick(1_000, 2_000, 20_000)] as const);
      for (const [step, ms] of steps) {
        expected.push(...Array(step === "child" || step === "detached" ? 2 : 1).fill(`${user}:${user}`));
        if (step === "signal") ports.timers.after(2 * ms, () => void compile("staff", steps).signal(user, "go", 1));
      }
      const graph = compile(user, steps);
      if (call === "stream") for await (const _update of graph.stream(user, { threadId: user }));
      else await graph.invoke(user, { threadId: user, ...(call === "return" && { onWait: "return" }) });
    };
    const background = compile("background", [], pick("1", "2"));
    if (random() < 0.5) await ports.settle(background.startTimers());
    await ports.settle(Promise.all(["ada", "bo", "cy", "di"].map(serve)));
    await advance(200_000);
    await ports.settle(background.stopTimers());
    expect(effects.sort()).toEqual(expected.sort());
  },
);

test("a signal uses its sender's instance once the caller has left", async () => {
  const { ports, effects, compile, advance } = createApp("signalled");
  const [first, second] = ["first", "second"].map((user) => compile(user, [["signal", 0]]));
  await ports.settle(first!.invoke("ada", { threadId: "t", onWait: "return" }));
  await ports.settle(second!.signal("t", "go", 1));
  await advance(10_000);
  expect(effects).toEqual(["ada:second"]);
});

test("a signal that arrives before invoke has begun to follow the wait uses the caller's instance", async () => {
  const checkpointer = new MemorySaver();
  const { ports, effects, compile } = createApp("early-signal", checkpointer);
  const [caller, sender] = ["ada", "staff"].map((user) => compile(user, [["signal", 0]]));
  const commit = checkpointer.commit.bind(checkpointer);
  const spy = vi.spyOn(checkpointer, "commit").mockImplementation(async (...args) => {
    const result = await commit(...args);
    if ((await checkpointer.getRun("r"))?.state.status !== "interrupted") return result;
    spy.mockRestore();
    await sender!.signal("t", "go", 1);
    return result;
  });
  await ports.settle(caller!.invoke("ada", { threadId: "t", runId: "r" }));
  expect(effects).toEqual(["ada:ada"]);
});

test("another instance takes over after stopTimers", async () => {
  const { ports, effects, compile, advance } = createApp("reloaded");
  const [first, second] = ["first", "second"].map((user) => compile(user, [["sleep", 60_000]]));
  await ports.settle(first!.invoke("ada", { threadId: "t", onWait: "return" }));
  await ports.settle(Promise.all([first!.stopTimers(), second!.startTimers()]));
  await advance(120_000);
  await ports.settle(second!.stopTimers());
  expect(effects).toEqual(["ada:second"]);
});

test("an instance that only follows a run does not take it over", async () => {
  const { ports, effects, compile, advance } = createApp("viewed");
  const steps = Array(4).fill(["sleep", 10_000]);
  const config = { threadId: "t", runId: "r" };
  await ports.settle(compile("ada", steps).invoke("ada", { ...config, onWait: "return" }));
  await ports.settle(compile("staff", steps).invoke("ada", config));
  await advance(10_000);
  expect(effects).toEqual(Array(4).fill("ada:ada"));
});

test("a dropped stream does not keep another instance from waking its run", async () => {
  const { ports, effects, compile, advance } = createApp("dropped");
  const [first, second] = ["first", "second"].map((user) =>
    compile(user, [
      ["sleep", 1_000],
      ["sleep", 60_000],
    ]),
  );
  const stream = first!.stream("ada", { threadId: "t" });
  await ports.settle(stream.next());
  await advance(1_000);
  await ports.settle(second!.startTimers());
  await advance(120_000);
  await ports.settle(Promise.all([stream.return(), second!.stopTimers()]));
  expect(effects).toEqual(["ada:first", "ada:first"]);
});

test("runs that are left to their owner count towards the limit on background runs", async () => {
  const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
  let [started, finished, peak] = [0, 0, 0];
  const [owner, poller] = [1, 2].map(() =>
    entrypoint({ name: "limited", checkpointer, ports }, async (_: number, ctx) => {
      await ctx.sleep(60_000);
      peak = Math.max(peak, ++started - finished);
      await sleep(ports.timers, 1_000);
      finished++;
    }),
  );
  const start = (_: unknown, index: number) => owner!.invoke(1, { threadId: `t${index}`, onWait: "return" });
  await ports.settle(Promise.all(Array.from({ length: 300 }, start)));
  await ports.settle(poller!.startTimers());
  await ports.settle(sleep(ports.timers, 120_000));
  await ports.settle(poller!.stopTimers());
  expect(finished).toBe(300);
  expect(peak).toBeLessThan(200);
});

/** Returns a process whose parents run a child that asks, and then sleeps. */
function createParents(checkpointer: MemorySaver, seed: number) {
  const { ports, effects, advance } = createApp("unused", checkpointer, seed);
  const compile = (user: string) => {
    const child = entrypoint("asking-child", async (caller: string, ctx) => {
      ctx.interrupt("Pay?");
      for (const ms of [10_000, 20_000, 30_000]) {
        await ctx.sleep(ms);
        await ctx.task("record", () => effects.push(`${caller}:${user}`));
      }
    });
    return entrypoint({ name: "asking-parent", checkpointer, ports }, (caller: string, ctx) =>
      ctx.runChild(child, caller),
    );
  };
  return { ports, effects, advance, compile };
}

test("the instance that answers a child takes it over from one that found its timer", async () => {
  using _warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const checkpointer = new MemorySaver();
  const [before, after] = [createParents(checkpointer, 1), createParents(checkpointer, 2)];
  await before.ports.settle(before.compile("ada").invoke("ada", { threadId: "t" }));
  const background = after.compile("background");
  await after.ports.settle(background.startTimers());
  await after.advance(60_000);
  await after.ports.settle(after.compile("ada").invoke(new Command({ resume: true }), { threadId: "t" }));
  await after.ports.settle(background.stopTimers());
  expect(after.effects).toEqual(Array(3).fill("ada:ada"));
});

test("an instance warns if it wakes the run of another process", async () => {
  using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const checkpointer = new MemorySaver();
  const [before, after] = [createApp("restarted", checkpointer), createApp("restarted", checkpointer, 2)];
  await before.ports.settle(
    before.compile("ada", [["sleep", 60_000]]).invoke("ada", { threadId: "1", onWait: "return" }),
  );
  await after.ports.settle(after.compile("bo", [["sleep", 120_000]]).invoke("bo", { threadId: "2" }));
  expect(after.effects).toHaveLength(2);
  expect(String(warn.mock.calls)).toContain('graph "restarted" is continuing a run');
});
