/** A step that release 0.7 has begun keeps that release's rules of replay, and the next run of its workflow has the new ones. */
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import type * as AppModule from "../../../adapters/app/mod.ts";
import type * as CoreModule from "../../../src/mod.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease } from "../../support/releases.ts";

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
  const app = createApp({ name: path, graphs: { flow }, store: `sqlite://${path}` });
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
