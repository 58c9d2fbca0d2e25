// @tier integration
/** Each release's engine leaves typical programs at each of their pauses, and this checkout finishes them. */

import { copyFile, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, test, vi } from "vitest";
import type { NodeContext } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { checkoutRelease, releases } from "../../support/releases.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi } from "./checkout.ts";
import { answerTo, hourMs, type PausingProgram, pausingPrograms } from "./paused-programs.ts";

const threadId = "thread";

describe.each(releases)("a thread that release %s left paused", (release) => {
  const cases = Object.entries(pausingPrograms)
    .filter(([, { since = release }]) => releases.indexOf(since) <= releases.indexOf(release))
    .flatMap(([name, program]) =>
      Array.from({ length: program.pauses }, (_, index) => [name, index + 1, program] as const),
    );

  test.each(cases)("finishes correctly: %s, at pause %i", async (_name, pause, program) => {
    await using cleanup = new AsyncDisposableStack();
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-paused-"));
    cleanup.defer(() => rm(folder, { recursive: true }));
    const store = `sqlite:${join(folder, "store.db")}`;
    const effects: string[] = [];
    {
      // A sleep that begins on this clock is over by the time this checkout looks at it.
      await using released = await openThread(checkoutRelease(release), store, program, effects, -2 * hourMs);
      await released.start();
      for (let ended = 1; ended < pause; ended++) await released.endPause();
      expect(await released.isFinished()).toBe(false);
    }

    await using current = await openThread(root, store, program, effects, 0);
    for (let ended = pause; ended <= program.pauses; ended++) await current.endPause();
    expect(await current.readOutput()).toEqual(program.output);
    expect(effects.toSorted()).toEqual(program.effects.toSorted());
  });
});

describe.each([{}, { replay: "strict" }] as const)(
  "a thread that release 0.4 left paused, with the options %o",
  (options) => {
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
      await using cleanup = new AsyncDisposableStack();
      const folder = await mkdtemp(join(tmpdir(), "agentmatic-paused-"));
      cleanup.defer(() => rm(folder, { recursive: true }));
      const open = (checkout: string, file: string, keys: string[]) =>
        openThread(checkout, `sqlite:${join(folder, file)}`, program, keys, 0, options);
      const finish = async (checkout: string, file: string) => {
        const keys: string[] = [];
        await using thread = await open(checkout, file, keys);
        for (let ended = pause; ended <= program.pauses; ended++) await thread.endPause();
        expect(await thread.readOutput()).toBe(program.output);
        return keys;
      };
      {
        await using released = await open(checkoutRelease("0.4.0"), "store.db", []);
        await released.start();
        for (let ended = 1; ended < pause; ended++) await released.endPause();
      }
      await copyFile(join(folder, "store.db"), join(folder, "copy.db"));

      const keys = await finish(root, "store.db");
      expect(keys).toHaveLength(pause === 1 ? 8 : 3);
      expect(keys).toEqual(await finish(checkoutRelease("0.4.0"), "copy.db"));
    });
  },
);

test("a node's question that release 0.3 left open after a task had asked is refused, and is right in a retry", async () => {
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
  await using cleanup = new AsyncDisposableStack();
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-paused-"));
  cleanup.defer(() => rm(folder, { recursive: true }));
  const store = `sqlite:${join(folder, "store.db")}`;
  const effects: string[] = [];
  {
    await using released = await openThread(checkoutRelease("0.3.0"), store, program, effects, 0);
    await released.start();
    await released.endPause();
  }

  await using current = await openThread(root, store, program, effects, 0);
  await expect(current.endPause()).rejects.toEqual(errorWith("FailedPrecondition", { reason: "replay-after-upgrade" }));
  expect(await current.retry()).toEqual(program.output);
  expect(effects).toEqual(program.effects);
});

test("a signal that release 0.3 sent to a child is reported if its replay has another payload", async () => {
  let payload = "first";
  let childHasSignal = false;
  const program: PausingProgram = {
    pauses: 1,
    define({ api }) {
      const child = api.entrypoint("child", async (_: string, ctx) => {
        await ctx.waitForSignal("entry");
        childHasSignal = true;
        return await ctx.waitForSignal("end");
      });
      return async (ctx) => {
        await ctx.signalChild(await ctx.startChild(child, ""), "entry", payload);
        return ctx.interrupt("done");
      };
    },
    output: "yes to done",
    effects: [],
  };
  await using cleanup = new AsyncDisposableStack();
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-paused-"));
  cleanup.defer(() => rm(folder, { recursive: true }));
  const store = `sqlite:${join(folder, "store.db")}`;
  {
    await using released = await openThread(checkoutRelease("0.3.0"), store, program, [], 0);
    await released.start();
    // The parent pauses before its child has run. Closing the store during that run would leave it `running`.
    await until(() => childHasSignal, { what: "the child to receive the signal" });
    await released.waitForNextPause();
  }

  payload = "second";
  using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  await using current = await openThread(root, store, program, [], 0);
  await current.endPause();
  expect(await current.readOutput()).toBe(program.output);
  expect(String(warn.mock.calls)).toContain("has another payload");
});

async function openThread(
  checkout: string,
  store: string,
  program: PausingProgram,
  effects: string[],
  skewMs: number,
  options: { readonly replay?: "strict" } = {},
) {
  const api = await loadPublicApi(checkout, [".", "./node", "./sqlite"]);
  api.install();
  const checkpointer = api.SqliteSaver.fromUrl(store);
  await checkpointer.setup();
  const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() + skewMs } };
  const effect = (name: string) => {
    effects.push(name);
    return name;
  };
  const run = program.define({ api, effect });
  const graph = api.entrypoint({ name: "program", checkpointer, ports, ...options }, (_: string, ctx) => run(ctx));
  // Release 0.1 has neither waits nor timers.
  const hasWaits = typeof graph.stopTimers === "function";
  const config = hasWaits ? ({ threadId, onWait: "return" } as const) : { threadId };
  const readState = async () => (await graph.getState({ threadId }))!;
  const readPauses = async () => (await readState()).tasks.flatMap(({ interrupts }) => interrupts);
  const isFinished = async () => (await readState()).next.length === 0;
  /** Waits until the thread has finished, or is idle at a pause that is not only a wait for running children. */
  const waitForNextPause = (endedId?: string) =>
    until(
      async () => {
        const runs = await checkpointer.listRuns({ statuses: ["queued", "running"], limit: 1 });
        if (runs.length > 0) return false;
        const pauses = (await readPauses()).filter(({ value }) => (value as Wait).type !== "children");
        return (await isFinished()) || (pauses.length > 0 && pauses.every(({ id }) => id !== endedId));
      },
      { what: "the thread to pause or finish" },
    );

  return {
    isFinished,
    waitForNextPause,
    readOutput: async () => (await readState()).values,
    retry: () => graph.invoke(null, config),
    async start() {
      await graph.invoke("", config);
      await waitForNextPause();
    },
    /** Answers the first question, sends the awaited signal, or lets the sleep end. */
    async endPause() {
      const { id, value } = (await readPauses()).find((pause) => (pause.value as Wait).type !== "children")!;
      const { type, name = "" } = value as Wait;
      if (type === "sleep") await graph.startTimers();
      else if (type === "signal") await graph.signal(threadId, name, answerTo(name));
      else await graph.invoke(new api.Command({ resume: { [id]: answerTo(value) } }), config);
      await waitForNextPause(id);
    },
    async [Symbol.asyncDispose]() {
      if (hasWaits) await graph.stopTimers();
      await checkpointer.close();
    },
  };
}

/** The value of a wait's interrupt. The programs' questions are strings, which have neither field. */
interface Wait {
  readonly type?: "sleep" | "signal" | "children";
  readonly name?: string;
}
