/**
 * What an event with one listener costs an app on Postgres, beside a direct submission of that listener.
 *
 *   node bench/events.ts [RUNS]
 *
 * Both ways take turns for three rounds after a warm-up. A round ends when all of its runs have ended. CPU time includes Postgres.
 */
import process from "node:process";
import { z } from "zod";
import { createApp } from "../adapters/app/mod.ts";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { event, workflow } from "../src/mod.ts";
import { startPostgres } from "../test/support/postgres.ts";
import { countStoreCalls } from "./count-store-calls.ts";
import { cpuTimeMs } from "./e2e/harness/process-stats.ts";
import { markdownTable } from "./e2e/harness/report.ts";
import { runConcurrently } from "./e2e/harness/run-concurrently.ts";
import { queryNumber } from "./e2e/harness/stores.ts";

const runs = Number(process.argv[2] ?? 1_000);
const [rounds, concurrency] = [3, 32];

const purchased = event("purchased", z.object({ session: z.string() }));
const receipt = workflow({ name: "receipt", on: purchased }, ({ session }, ctx) => ctx.task("send", () => session));

const postgres = await startPostgres();
const postgresPid = await queryNumber(postgres.url, "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)");
const store = new PostgresSaver({ url: postgres.url });
const counted = countStoreCalls(store);
const app = createApp({ graphs: { purchased, receipt }, store: counted.saver });
const ways = {
  "direct submission": async () => await (await app.graphs.receipt.submit({ session: "s" })).result(),
  event: async () => {
    const { started } = await (await app.graphs.purchased.submit({ session: "s" })).result();
    return await app.graphs.receipt.run(started.receipt!).result();
  },
};
try {
  await app.start();
  const totals = Object.entries(ways).map(([way, submit]) => ({ way, submit, ms: 0, cpuMs: 0, calls: 0 }));
  for (const { submit } of totals) await runConcurrently(runs, concurrency, submit);
  for (let round = 0; round < rounds; round++)
    for (const total of totals) {
      const [startMs, cpuMs, calls] = [performance.now(), readCpuMs(), counted.calls];
      await runConcurrently(runs, concurrency, total.submit);
      total.ms += performance.now() - startMs;
      total.cpuMs += readCpuMs() - cpuMs;
      total.calls += counted.calls - calls;
    }
  const count = rounds * runs;
  const rows = totals.map(({ way, ms, cpuMs, calls }) => ({
    way,
    "per second": (count * 1_000) / ms,
    "CPU ms each": cpuMs / count,
    "store calls each": calls / count,
    "times the CPU of a direct submission": cpuMs / totals[0]!.cpuMs,
  }));
  console.log(markdownTable(rows));
} finally {
  await app.close({ drainMs: 0 });
  await store.close();
  await postgres.stop();
}

function readCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000 + cpuTimeMs(postgresPid);
}
