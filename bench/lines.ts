/**
 * What runs that wait for a limit, a key or a throttle cost an app on Postgres, with `onRunEnd` set.
 *
 *   node bench/lines.ts [--runs 200000] [--keys 10000] [--throttled 100000] [--sample 1000] [--idle-seconds 30]
 *
 * Each size is compared with a hundredth of it. A blocked key has a holder that waits for a signal, and one run behind it. CPU time
 * includes Postgres and a proxy that counts queries. Set `--runs`, `--keys` or `--throttled` to 0 to skip its rows.
 */
import process from "node:process";
import { setTimeout } from "node:timers/promises";
import { parseArgs } from "node:util";
import { createApp } from "../adapters/app/mod.ts";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { type WorkflowContext, workflow } from "../src/mod.ts";
import { retainedMemory } from "../test/support/measure/retained-memory.ts";
import { startPostgres } from "../test/support/postgres.ts";
import { countStoreCalls } from "./count-store-calls.ts";
import { MeteringProxy } from "./e2e/harness/metering-proxy.ts";
import { cpuTimeMs } from "./e2e/harness/process-stats.ts";
import { markdownTable, type Row } from "./e2e/harness/report.ts";
import { runConcurrently } from "./e2e/harness/run-concurrently.ts";
import { queryNumber } from "./e2e/harness/stores.ts";

const number = (fallback: number) => ({ type: "string", default: String(fallback) }) as const;
const { values: flags } = parseArgs({
  options: {
    runs: number(200_000),
    keys: number(10_000),
    throttled: number(100_000),
    sample: number(1_000),
    "idle-seconds": number(30),
  },
});
const [sample, idleMs] = [Number(flags.sample), Number(flags["idle-seconds"]) * 1_000];
/** After this time, the coordinator is idle, and has dropped the events that it keeps for late watchers. */
const settleMs = 35_000;
const seedingConcurrency = 64;

interface Job {
  readonly key: string;
  readonly blocks: boolean;
}

let ended = 0;
let blocking = 0;
const body = async ({ blocks }: Job, ctx: WorkflowContext<Job>) => {
  await ctx.task("work", () => {
    if (blocks) blocking++;
  });
  if (blocks) await ctx.waitForSignal("go");
};
const limited = workflow({ name: "limited", concurrency: 1 }, body);
const keyed = workflow({ name: "keyed", key: (job: Job) => job.key }, body);
const throttled = workflow({ name: "throttled", throttle: { limit: 100, perMs: 86_400_000 } }, body);
const unrelated = workflow("unrelated", body);

const postgres = await startPostgres();
const postgresPid = await queryNumber(postgres.url, "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)");
const meter = new MeteringProxy();
const store = new PostgresSaver({ url: await meter.intercept(postgres.url) });
const counted = countStoreCalls(store);
const app = createApp({
  graphs: { limited, keyed, throttled, unrelated },
  store: counted.saver,
  onRunEnd: () => void ended++,
});
const rows: Row[] = [];
try {
  await app.start();
  if (flags.throttled !== "0") await measureThrottle(Number(flags.throttled));
  if (flags.runs !== "0") await measureBacklog(Number(flags.runs));
  if (flags.keys !== "0") await measureKeys(Number(flags.keys));
  console.log(markdownTable(rows));
} finally {
  await app.close({ drainMs: 0 });
  await store.close();
  await postgres.stop();
}

/** The line has three samples, each behind a run that blocks it. The first warms up, and the backlog is behind them all. */
async function measureBacklog(runs: number): Promise<void> {
  const submit = (blocks: boolean) => app.graphs.limited.submit({ key: "", blocks });
  const blockers = [await submit(true)];
  for (let samples = 0; samples < 3; samples++) {
    await runConcurrently(sample, seedingConcurrency, () => submit(false));
    blockers.push(await submit(true));
  }
  const runSample = () => measureRuns(sample + 1, () => blockers.shift()!.signal("go"));
  await runSample();
  let added = 0;
  for (const size of [Math.ceil(runs / 100), runs]) {
    await runConcurrently(size - added, seedingConcurrency, async () => void (await submit(false)));
    added = size;
    report({ waiting: `${size} runs of one limit`, ...(await measureIdle()), ...(await runSample()) });
  }
}

/** The first runs use up a day's rate. The sample is of another workflow, which would get no turn if the backlog took slots. */
async function measureThrottle(runs: number): Promise<void> {
  const job = { key: "", blocks: false };
  const submitAll = (count: number, graph: typeof throttled) =>
    runConcurrently(count, seedingConcurrency, async () => void (await graph.submit(job)));
  await measureRuns(100, () => submitAll(100, app.graphs.throttled));
  let added = 0;
  for (const size of [Math.ceil(runs / 100), runs]) {
    await submitAll(size - added, app.graphs.throttled);
    added = size;
    const idle = await measureIdle();
    const { runs: running } = await app.runs.list({ statuses: ["running"] });
    const others = await measureRuns(sample, () => submitAll(sample, app.graphs.unrelated));
    report({ waiting: `${size} throttled runs`, ...idle, "slots in use": running.length, ...others });
  }
}

/** Each sample blocks keys of its own, and then frees them. */
async function measureKeys(keys: number): Promise<void> {
  let nextKey = 0;
  const blockKeys = async (count: number, keeps: boolean) => {
    const expected = blocking + count;
    const holders = await runConcurrently(count, seedingConcurrency, async () => {
      const key = `key-${nextKey++}`;
      const holder = await app.graphs.keyed.submit({ key, blocks: true });
      await app.graphs.keyed.submit({ key, blocks: false });
      return keeps ? holder : undefined;
    });
    while (blocking < expected) await setTimeout(20);
    return holders;
  };
  const runSample = async () => {
    const holders = await blockKeys(sample / 2, true);
    await setTimeout(1_000);
    return await measureRuns(sample, () => runConcurrently(holders.length, 8, () => holders.pop()!.signal("go")));
  };
  await runSample();
  let added = 0;
  for (const size of [Math.ceil(keys / 100), keys]) {
    await blockKeys(size - added, false);
    added = size;
    report({ waiting: `${size} blocked keys`, ...(await measureIdle()), ...(await runSample()) });
  }
}

async function measureIdle(): Promise<Row> {
  await setTimeout(settleMs);
  const heapMb = (await retainedMemory()).heapUsed / 1e6;
  const before = meter.requests;
  const { cpuMs } = await measure(() => setTimeout(idleMs));
  return {
    "heap, MB": heapMb,
    "queries per idle minute": ((meter.requests - before) * 60_000) / idleMs,
    "CPU ms per idle second": (cpuMs * 1_000) / idleMs,
  };
}

async function measureRuns(count: number, release: () => Promise<unknown>): Promise<Row> {
  const { calls, cpuMs } = await measure(async () => {
    const expected = ended + count;
    await release();
    while (ended < expected) await setTimeout(20);
  });
  return { "store calls per run": calls / count, "CPU ms per run": cpuMs / count };
}

async function measure(work: () => Promise<unknown>): Promise<{ calls: number; cpuMs: number }> {
  const readCpuMs = () => (process.cpuUsage().user + process.cpuUsage().system) / 1_000 + cpuTimeMs(postgresPid);
  const [calls, cpuMs] = [counted.calls, readCpuMs()];
  await work();
  return { calls: counted.calls - calls, cpuMs: readCpuMs() - cpuMs };
}

/** Large sizes take many minutes, so each row is also shown at once. */
function report(row: Row): void {
  console.error(JSON.stringify(row));
  rows.push(row);
}
