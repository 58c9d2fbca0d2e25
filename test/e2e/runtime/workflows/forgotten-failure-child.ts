/** Runs many workflows at once whose unawaited callback fails, in real and in virtual time, and prints how many of the runs have failed. */
import { entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";

const runCount = 100;

function decline(): never {
  throw new Error("declined");
}

for (const ports of [undefined, virtualPorts()]) {
  const billing = entrypoint({ name: "billing", checkpointer: new MemorySaver(), ports }, (user: number, ctx) => {
    [user].forEach(async () => {
      // Runs of different lengths fail at different points of the event loop.
      for (let step = 0; step < user % 3; step++) await ctx.task("prepare", () => step);
      await ctx.task("pay", decline);
    });
  });
  const runs = Array.from({ length: runCount }, (_, user) => billing.invoke(user, { threadId: `t${user}` }));
  const settled = Promise.allSettled(runs);
  const results = await (ports?.settle(settled) ?? settled);
  const failed = results.filter((result) => result.status === "rejected" && /declined/.test(result.reason.message));
  console.log(`${ports ? "virtual" : "real"} time: ${failed.length} of ${runCount} failed`);
}
