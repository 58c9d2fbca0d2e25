/** The app of the migration's tests, in the release that CHECKOUT names. It appends its side effects to a file in FOLDER. */
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import type { AppApi } from "../../integration/compatibility/steps-in-flight.ts";

const { CHECKOUT, FOLDER, LABEL } = process.env;
const api = (await loadPublicApi(CHECKOUT!, [".", "./app"])) as AppApi;
const perform = (name: string) => appendFileSync(join(FOLDER!, "effects"), `${name} on ${LABEL}\n`);

const order = api.workflow({ name: "order", residency: "eu" }, async (_: string, ctx) => {
  await ctx.task("charge", () => perform("charge"));
  await ctx.task("pack", async () => {
    perform("pack");
    while (!existsSync(join(FOLDER!, "go"))) await sleep(20);
  });
  await ctx.task("ship", () => perform("ship"));
  return "shipped";
});

const app = api.createApp({ graphs: { order } });
await app.start();
const run = await app.graphs.order.submit("a secret parcel", { runId: "order-1", threadId: "order-1" });
console.log(`result: ${await run.result().catch(({ code }) => code)}`);
await app.close();
