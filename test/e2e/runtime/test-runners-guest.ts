/** What a user's test does with the package, for test-runners.test.ts. Under Jest, this module is in the test's realm. */
import assert from "node:assert";
import { stat } from "node:fs/promises";
import { setImmediate } from "node:timers/promises";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";

const createValue = () => ({ map: new Map([[1, { at: new Date(0) }]]), set: new Set([/a/]), bytes: new Uint8Array(2) });

/** With `awaitsLate`, the pause first reaches a promise without a handler. */
export async function useThePackage(awaitsLate: boolean): Promise<void> {
  const order = workflow("order", async (_input: object, ctx) => {
    const loaded = await ctx.task("load", () => structuredClone(createValue()));
    await ctx.task("stat", () => stat(".").then(({ mtime }) => mtime));
    const paid = (async () => await ctx.waitForSignal("paid"))();
    if (awaitsLate) await ctx.task("quote", () => setImmediate().then(() => setImmediate()));
    return [loaded.map.get(1)?.at.getTime(), loaded.set.size, loaded.bytes.length, await paid].join();
  });
  await using app = createApp({ graphs: { order }, store: "memory:" });
  await app.start();
  const metadata = (await new Response('{"plan":{"name":"pro"}}').json()) as { plan: { name: string } };
  const run = await app.graphs.order.submit(structuredClone(createValue()), { metadata });
  for await (const { status } of run.watch()) if (status === "interrupted") break;
  await run.signal("paid", "yes");
  assert.equal(await run.result(), "0,1,2,yes");
}
