/** The application of long-workflow.test.ts. It prints each item that it finishes, and kills itself during its third. */
import { kill, pid } from "node:process";
import { createApp } from "../../../../adapters/app/mod.ts";
import { workflow } from "../../../../src/mod.ts";

let startedCount = 0;

const copy = workflow("copy", async (page: number, ctx) => {
  for (let item = 0; item < 7 - 6 * page; item++) {
    await ctx.task("item", () => {
      if (++startedCount === 3) kill(pid, "SIGKILL");
      console.log(`copied ${page}.${item}`);
    });
  }
  return page === 0 ? ctx.continueAsNew(1) : "all";
});

const app = createApp({ graphs: { copy }, takeoverMs: 1_000 });
await app.start();
const run = await app.graphs.copy.submit(0, { runId: "copy", maxAttempts: 2 });
console.log(`result: ${await run.result()}`);
await app.close();
