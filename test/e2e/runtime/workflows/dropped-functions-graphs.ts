/** The workflows of dropped-functions.test.ts. Each returns what its executions in this process have seen. */
import { workflow } from "../../../../src/mod.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

const blocks: string[] = [];
let caughtCount = 0;

export const guarded = workflow("guarded", async (_: object, ctx) => {
  try {
    await pauseBriefly(ctx);
    await pauseBriefly(ctx);
  } catch {
    blocks.push("catch");
  } finally {
    blocks.push("finally");
  }
  return blocks;
});

export const swallowing = workflow("swallowing", async (_: object, ctx) => {
  for (;;) {
    try {
      await ctx.interrupt("ok?", { timeoutMs: 1, onTimeout: true });
      return caughtCount;
    } catch {
      caughtCount++;
    }
  }
});
