/** A step that release 0.7 has begun keeps that release's rules of replay, and the next run of its workflow has the new ones. */
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import type * as AppModule from "../../../../adapters/app/mod.ts";
import type * as CoreModule from "../../../../src/mod.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { until } from "../../../support/wait.ts";

type Program = (ctx: CoreModule.NodeRunContext) => Promise<unknown>;

const programs: [string, Program, string][] = [
  [
    "a loop over a function with plain I/O needs no ids",
    async (ctx) => {
      const mail = async (user: string) => await setImmediate().then(() => ctx.task("mail", () => user));
      return (await mail("a")) + (await mail("b"));
    },
    "replay-needs-id",
  ],
  [
    "the failure of a task that nothing awaits is ignored",
    async (ctx) => {
      void ctx.task("mail", () => Promise.reject(new Error("declined")));
      return await ctx.task("save", () => "ab");
    },
    "declined",
  ],
];

async function startApp(checkout: string, path: string, program: Program) {
  const { workflow } = (await import(join(checkout, "src/mod.ts"))) as typeof CoreModule;
  const { createApp } = (await import(join(checkout, "adapters/app/mod.ts"))) as typeof AppModule;
  const flow = workflow("flow", async (waits: boolean, ctx) => {
    const result = await program(ctx);
    if (waits) await ctx.waitForSignal("go");
    return result;
  });
  const app = createApp({ name: path, graphs: { flow }, store: `sqlite://${path}`, logger: { log() {} } });
  await app.start();
  return app;
}

test.each(programs)("%s", async (_, program, newError) => {
  const path = join(createProject(), "store.db");
  const old = await startApp(checkoutRelease("0.7.0"), path, program);
  await old.graphs.flow.invoke(true, { threadId: "old", runId: "old", onWait: "return" });
  await old.close();
  await using app = await startApp(root, path, program);
  await app.graphs.flow.run("old").signal("go");
  expect(await app.graphs.flow.run("old").result()).toBe("ab");
  await expect(app.graphs.flow.invoke(false, { threadId: "new" })).rejects.toThrow(newError);
});

test("a cleanup handler that release 0.8 began keeps the rules of 0.7, and a new one does not", async () => {
  const store = `sqlite://${join(createProject(), "store.db")}`;
  const effects: string[] = [];
  const start = async (checkout: string) => {
    const { workflow } = (await import(join(checkout, "src/mod.ts"))) as typeof CoreModule;
    const { createApp } = (await import(join(checkout, "adapters/app/mod.ts"))) as typeof AppModule;
    const cleanup = async (id: string, _: unknown, ctx: CoreModule.NodeContext) => {
      await ctx.task("release", () => (checkout === root ? undefined : new Promise(() => effects.push("begun"))));
      const refund = (order: number) =>
        setImmediate().then(() => ctx.task("refund", () => effects.push(`${id} ${order}`)));
      for (const order of [1, 2]) await refund(order);
    };
    const flow = workflow({ name: "flow", cleanup }, (_: string) => Promise.reject(new Error("Out of stock.")));
    const app = createApp({ name: store, graphs: { flow }, store, takeoverMs: 900, logger: { log() {} } });
    await app.start();
    return app;
  };
  const old = await start(checkoutRelease("0.8.0"));
  await old.graphs.flow.submit("old", { runId: "old" });
  await until(() => effects.length > 0, { what: "the handler to begin" });
  await old.close({ drainMs: 0 });

  await using app = await start(root);
  await app.graphs.flow.submit("new", { runId: "new" });
  const readCleanupError = async (runId: string) => (await app.runs.wait(runId)).run.error?.details?.cleanupError;
  expect([await readCleanupError("old"), await readCleanupError("new")]).toEqual([undefined, expect.any(String)]);
  expect(effects.filter((effect) => effect.startsWith("old"))).toEqual(["old 1", "old 2"]);
});

test("a task with one attempt does not repeat in a step that release 0.7 began", async () => {
  const path = join(createProject(), "store.db");
  let attempts = 0;
  const program: Program = async (ctx) => {
    await ctx.waitForSignal("publish");
    const publish = () => new Promise(() => attempts++);
    return await ctx.task({ name: "publish", retry: { maxAttempts: 1 } }, publish).catch(() => "unknown");
  };
  const old = await startApp(checkoutRelease("0.7.0"), path, program);
  await old.graphs.flow.invoke(false, { threadId: "old", runId: "old", onWait: "return" });
  await old.close();
  const stopped = await startApp(root, path, program);
  await stopped.graphs.flow.run("old").signal("publish");
  await until(() => attempts > 0, { what: "the task to start" });
  await stopped.close({ drainMs: 0 });

  await using app = await startApp(root, path, program);
  expect([await app.graphs.flow.run("old").result(), attempts]).toEqual(["unknown", 1]);
});
