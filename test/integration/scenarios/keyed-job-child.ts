/** The app that lines-after-a-kill.test.ts kills. The run "a 1" never ends here. Usage: `keyed-job-child.ts STORE FOLDER`. */
import process from "node:process";
import { createApp } from "../../../adapters/app/mod.ts";
import { defineKeyedJob, jobs } from "./keyed-job.ts";

const [store, folder] = process.argv.slice(2) as [string, string];
const accepted = Promise.withResolvers<void>();
const job = defineKeyedJob(folder, async (id) => {
  await accepted.promise;
  if (id !== "a 1") return;
  console.log("stuck");
  await new Promise(() => {});
});
const app = createApp({ graphs: { job }, store, takeoverMs: 1_000 });
await app.start();
for (const input of jobs) await app.graphs.job.submit(input);
accepted.resolve();
setInterval(() => {}, 60_000);
