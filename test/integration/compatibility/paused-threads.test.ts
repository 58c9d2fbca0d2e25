/** Each release's engine leaves typical programs at each of their pauses, and this checkout finishes them. */
import { describe, expect, onTestFinished, test } from "vitest";
import type { NodeContext } from "../../../src/mod.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { previousRelease, type Release, releases } from "../../support/releases.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type PausingProgram, pausingPrograms } from "./paused-programs.ts";
import { openInApp, openInRelease, type ThreadOptions } from "./paused-thread.ts";
import { type RawStore, rawStores } from "./store-dumps.ts";

const halt = errorWith("FailedPrecondition", { reason: "replay-mode-changed" });

describe.each(releases)("a thread that release %s left paused", (release) => {
  const all = Object.entries(pausingPrograms)
    .filter(([, { since = release }]) => releases.indexOf(since) <= releases.indexOf(release))
    .flatMap(([name, program]) =>
      Array.from({ length: program.pauses }, (_, index) => ({ name, pause: index + 1, program })),
    );
  const sqliteCount = release === previousRelease ? all.length : Math.ceil(all.length / 3);
  const cases = ["sqlite", "postgres", "redis"].flatMap((kind, index) =>
    sampled(all, kind === "sqlite" ? sqliteCount : 2, 2 * releases.indexOf(release) + 5 * index).map((each) => ({
      ...each,
      kind,
    })),
  );
  const { finishing = [], halting = [] } = Object.groupBy(cases, ({ program: { haltsUpTo } }) =>
    haltsUpTo && releases.indexOf(release) <= releases.indexOf(haltsUpTo) ? "halting" : "finishing",
  );

  test.each(finishing)("finishes on $kind: $name, at pause $pause", async ({ kind, program, pause }) => {
    const options = { store: await createStore(kind), program, effects: [], warnings: [] };
    await leavePaused(release, options, pause);

    await using current = await openInApp(options);
    for (let ended = pause; ended <= program.pauses; ended++) await current.endPause();
    expect(await current.readOutput()).toEqual(program.output);
    expect(options.effects.toSorted()).toEqual(program.effects.toSorted());
    expect(options.warnings).not.toContain("replay-call-skipped");
  });

  test.each(halting)("halts on $kind: $name, at pause $pause", async ({ kind, program, pause }) => {
    const options = { store: await createStore(kind), program, effects: [] };
    await leavePaused(release, options, pause);

    await using current = await openInApp(options);
    const finish = async () => {
      for (let ended = pause; ended <= program.pauses; ended++) await current.endPause();
    };
    await expect(finish()).rejects.toEqual(halt);
    await expect(current.retry()).rejects.toEqual(halt);
    expect(program.effects).toEqual(expect.arrayContaining(options.effects));
    expect(options.effects).toEqual([...new Set(options.effects)]);
  });
});

describe.each([undefined, "strict"] as const)("a thread that release 0.4 left paused, with replay: %s", (replay) => {
  const program: PausingProgram = {
    pauses: 2,
    define({ api, effect }) {
      const readKey = (ctx: NodeContext, name: string) => effect(`${name}: ${ctx.idempotencyKey}`);
      const charge = api.task("charge", (name: string) => readKey(api.getConfig(), name));
      const ship = api.entrypoint("ship", async (_: string, ctx) => [
        await charge("label"),
        ctx.interrupt("ship"),
        readKey(ctx, "subgraph"),
        await charge("postage"),
      ]);
      return async (ctx) => {
        await ctx.task("quote", () => readKey(ctx, "closure"));
        await ctx.task("order", async () => [await charge("deposit"), ctx.interrupt("pay"), await charge("rest")]);
        await Promise.all(["alice", "bob"].map((name) => charge(name)));
        await ctx.task({ name: "mail", id: "receipt" }, () => readKey(ctx, "with an id"));
        await ctx.invoke(ship, "");
        return readKey(ctx, "node") && "done";
      };
    },
    output: "done",
    effects: [],
  };

  test.each([1, 2])("gets the idempotency keys that 0.4 would give it, from pause %i", async (pause) => {
    const [store, copy] = [await createStore("sqlite"), await createStore("sqlite")];
    await leavePaused("0.4.0", { store, program, effects: [], replay }, pause);
    await copy.restore(await store.dump());

    const [keys, releasedKeys]: [string[], string[]] = [[], []];
    await using current = await openInApp({ store, program, effects: keys, replay });
    await using released = await openInRelease("0.4.0", { store: copy, program, effects: releasedKeys, replay });
    for (const thread of [current, released]) {
      for (let ended = pause; ended <= program.pauses; ended++) await thread.endPause();
      expect(await thread.readOutput()).toBe(program.output);
    }
    expect(keys).toHaveLength(pause === 1 ? 8 : 3);
    expect(keys).toEqual(releasedKeys);
  });
});

test("a node's question that release 0.3 left open after a task had asked does not get that task's answer", async () => {
  const program: PausingProgram = {
    pauses: 2,
    define:
      ({ effect }) =>
      async (ctx) => [
        await ctx.task("ask", () => ctx.interrupt("alice")),
        await ctx.task("pay", effect, ctx.interrupt<string>("bob")),
      ],
    output: ["yes to alice", "yes to bob"],
    effects: ["yes to bob"],
  };
  const options = { store: await createStore("sqlite"), program, effects: [] };
  await leavePaused("0.3.0", options, 2);

  await using current = await openInApp(options);
  await expect(current.endPause()).rejects.toEqual(halt);
  expect(options.effects).toEqual([]);
});

test("a signal that release 0.3 sent to a child is not sent again if its replay has another payload", async () => {
  let payload = "first";
  let childHasSignal = false;
  const program: PausingProgram = {
    pauses: 1,
    define({ api, child: declare }) {
      const child = api.entrypoint("child", async (_: string, ctx) => {
        const first = await ctx.waitForSignal("entry");
        childHasSignal = true;
        return [first, await ctx.waitForSignal("entry")];
      });
      declare(child);
      return async (ctx) => {
        const started = await ctx.startChild(child, "");
        await ctx.signalChild(started, "entry", payload);
        await ctx.signalChild(started, "entry", ctx.interrupt("done"));
        return await ctx.waitForChild(started);
      };
    },
    output: ["first", "yes to done"],
    effects: [],
  };
  const options = { store: await createStore("sqlite"), program, effects: [] };
  {
    await using released = await openInRelease("0.3.0", options);
    await released.start();
    // The parent pauses before its child has run. Closing the store during that run would leave it `running`.
    await until(() => childHasSignal, { what: "the child to receive the signal" });
    await released.waitForNextPause();
  }

  payload = "second";
  await using current = await openInApp(options);
  await current.endPause();
  expect(await current.readOutput()).toEqual(program.output);
});

async function createStore(kind: string): Promise<RawStore> {
  const cleanup = new AsyncDisposableStack();
  onTestFinished(() => cleanup.disposeAsync());
  return await rawStores[kind]!(cleanup);
}

async function leavePaused(release: Release, options: ThreadOptions, pause: number): Promise<void> {
  await using released = await openInRelease(release, options);
  await released.start();
  for (let ended = 1; ended < pause; ended++) await released.endPause();
  expect(await released.isFinished()).toBe(false);
}
