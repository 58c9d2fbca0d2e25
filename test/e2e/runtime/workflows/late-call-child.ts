/** Pauses a node before it awaits a helper, whose subgraph call is then refused. */
import { once } from "node:events";
import process from "node:process";
import { handleUncaughtErrors } from "../../../../adapters/host/liveness/uncaught-errors.ts";
import { Command, entrypoint, MemorySaver } from "../../../../src/mod.ts";

if (process.argv[2] === "worker") {
  const log = (_level: string, message: string) => console.log(message);
  handleUncaughtErrors({ logger: { log }, region: "", fail: () => process.exit(2), exit: process.exit });
}

let payments = 0;
const lookup = Promise.withResolvers<void>();
const pay = entrypoint("pay", (amount: number) => amount && ++payments);
const checkpointer = new MemorySaver();
const graph = entrypoint({ name: "g", checkpointer }, async (_: number, ctx) => {
  await pay.invoke(0);
  const plain = lookup.promise.then(() => pay.invoke(1));
  const wrapped = lookup.promise.then(() => pay.invoke(2)).catch((cause) => Promise.reject(new Error("no", { cause })));
  ctx.interrupt("Continue?");
  await Promise.all([plain, wrapped]);
});

await graph.invoke(1, { threadId: "t" });
lookup.resolve();
await once(process, "warning");
await graph.invoke(new Command({ resume: true }), { threadId: "t" });
console.log(`payments: ${payments}`);
if (process.argv[2] === "bug") void Promise.reject(new Error("an unrelated bug"));
