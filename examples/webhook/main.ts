/** Plays the vendor: it sends a forged request, a purchase three times, and then an uninstall. */
import { setTimeout } from "node:timers/promises";
import { app, receiveWebhook } from "./app.ts";
import { sign } from "./signature.ts";

const secret = crypto.randomUUID();

async function send(
  type: string,
  data: object,
  id: string = crypto.randomUUID(),
  signWith: string = secret,
): Promise<Response> {
  const [body, sentAt] = [JSON.stringify({ id, type, account: "acme", data }), String(Date.now())];
  const headers = { "x-sent-at": sentAt, "x-signature": sign(signWith, sentAt, body) };
  const response = await receiveWebhook(
    new Request("http://localhost/webhook", { method: "POST", headers, body }),
    secret,
  );
  console.log(`${type}: ${response.status}`);
  return response;
}

async function count(
  graph: string,
  ...statuses: ("succeeded" | "queued" | "running" | "interrupted")[]
): Promise<number> {
  return (await app.runs.searchRuns({ graph, statuses })).runs.length;
}

await app.start();
const forged = await send("uninstalled", {}, "forged", "a wrong secret");
for (const [attempt, id] of ["first", "first", "second"].entries())
  await send("purchased", { session: "cs_1", plan: "team", attempt }, id);
while ((await count("sync", "succeeded")) < 3) await setTimeout(50);

const { runId } = await (await send("uninstalled", {})).json();
await app.graphs.uninstalled.run(runId).result();
while ((await count("sync", "running")) > 0) await setTimeout(50);
const result = {
  forged: forged.status,
  receipts: await count("receipt", "succeeded"),
  syncsLeft: await count("sync", "queued", "interrupted"),
};
await app.close();
console.log(`RESULT ${JSON.stringify(result)}`);
