/** When a key or permit passes to the next run, and how many runs get it. */

import { expect, test } from "vitest";
import { workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { createDeployment } from "./job-apps.ts";

const key = () => "k";

test.each([
  [{ key }, {}],
  [{ concurrency: 1 }, {}],
  [{ key }, { residency: "eu" }],
])("with %j, the next run waits for what successful children with %j leave running", async (options, childOptions) => {
  const { start, ports } = createDeployment("eu-west-1");
  const log: string[] = [];
  const leaf = workflow("leaf", ({ name, workMs }: { name: string; workMs: number }, ctx) =>
    ctx.task("work", () => sleep(ports.timers, workMs, ctx.signal).then(() => void log.push(name))),
  );
  const grandchild = workflow("grandchild", async (_: 0, ctx) => {
    await ctx.startChild(leaf, { name: "attached", workMs: 30_000 });
    await ctx.startChild(leaf, { name: "detached", workMs: 90_000 }, { detached: true });
  });
  const child = workflow("child", (_: 0, ctx) => ctx.runChild(grandchild, 0));
  const job = workflow({ name: "job", ...options }, async (id: string, ctx) => {
    await ctx.task("begin", () => void log.push(id));
    if (id === "1") await ctx.runChild(child, 0, childOptions);
  });
  const { graphs } = await start({ job, child, grandchild, leaf });
  for (const id of ["1", "2"]) await ports.settle(graphs.job.submit(id));
  await ports.advance(100_000);
  expect(log).toEqual(["1", "attached", "2", "detached"]);
});
