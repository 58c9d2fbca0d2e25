/** Runs the workflows of dropped-functions.test.ts in an app, and counts the dropped functions that outlive their pauses. */
import process from "node:process";
import { createApp } from "../../../../adapters/app/mod.ts";
import { raceWaits, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { collectGarbage } from "../../../support/measure/retained-memory.ts";
import * as workflows from "./dropped-functions-graphs.ts";

const dayMs = 86_400_000;
const batchSize = 100;
const locals: WeakRef<object>[] = [];
const nap = workflow("nap", (_: number, ctx) => ctx.sleep(dayMs));
const waits: ((ctx: WorkflowContext<number>) => Promise<unknown>)[] = [
  (ctx) => ctx.sleep(dayMs),
  (ctx) => ctx.waitForSignal("go"),
  (ctx) => raceWaits(ctx, { go: { signal: "go" }, late: { sleep: dayMs } }),
  (ctx) => ctx.invoke(nap, 0),
];
const waiting = workflow("waiting", async (index: number, ctx) => {
  const local = { index };
  locals.push(new WeakRef(local));
  await waits[index % waits.length]!(ctx);
  return local;
});

const app = createApp({ graphs: { ...workflows, waiting }, store: "memory:", logger: { log() {} } });
await app.start();
const guarded = await (await app.graphs.guarded.submit({})).result();
const swallowing = await (await app.graphs.swallowing.submit({})).result();
const pause = (index: number) => app.graphs.waiting.invoke(index, { threadId: `t${index}`, onWait: "return" });
for (let first = 0; first < Number(process.argv[2]); first += batchSize)
  await Promise.all(Array.from({ length: batchSize }, (_, offset) => pause(first + offset)));
await collectGarbage();
const keptCount = locals.filter((local) => local.deref()).length;
console.log(JSON.stringify({ guarded, swallowing, pauseCount: locals.length, keptCount }));
await app.close();
