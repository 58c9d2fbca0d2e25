/** Runs one stage of a workflow's repair on the store in argv[2], and prints each task with its idempotency key. */
import process from "node:process";
import { createApp } from "../../../../adapters/app/mod.ts";
import { buildInvoice } from "../../../fixtures/retry-from/invoice.ts";

const [store, stage] = process.argv.slice(2);
const totals = stage === "crash" ? ["unreadable", 42] : [];
const invoice = buildInvoice(async (task, key) => {
  console.log(`task ${task} ${key}`);
  if (stage === "crash" && task === "notify" && totals.length === 0) await new Promise(() => console.log("hanging"));
  return task === "extract" && totals.shift();
});
const app = createApp({ graphs: { invoice }, store, takeoverMs: 600, logger: { log() {} } });
await app.start();
if (stage === "crash") {
  const run = await app.graphs.invoice.submit({}, { runId: "r" });
  await run.result().catch(() => undefined);
  const from = { name: "extract" };
  await run.retry({ from, confirm: (await run.previewRetry({ from })).confirm });
}
