// Times the statistics and lists of a large store. Usage: node bench/stats.ts STORE_URL [RUNS]
// An empty Postgres or SQLite store is filled first: an app executes one run of each kind, and SQL copies their records. The
// ended runs are spread over 30 days, and 1% have failed. The 45,000 sleeping runs are newer than the only run with a question.
import { DatabaseSync } from "node:sqlite";
import postgres from "postgres";
import { createApp } from "../adapters/app/mod.ts";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { SqliteSaver } from "../adapters/sqlite/mod.ts";
import { workflow } from "../src/mod.ts";
import { readBacklog } from "../src/storage/search/read-backlog.ts";
import { openDataApi } from "../test/support/data-api.ts";
import { until } from "../test/support/wait.ts";
import { markdownTable } from "./e2e/harness/report.ts";

interface Copies {
  readonly runId: string;
  readonly count: number;
  /** The copies are spread evenly over this time before the original. A negative time puts them after it. */
  readonly spanMs: number;
}

const [url = "", runs = "1000000"] = process.argv.slice(2);
const path = /^sqlite:(.*)/.exec(url)?.[1];
const dayMs = 86_400_000;
const samples = 5;
const copies: readonly Copies[] = [
  { runId: "run-mail", count: Number(runs) * 0.99, spanMs: 30 * dayMs },
  { runId: "run-billing", count: Number(runs) * 0.01, spanMs: 30 * dayMs },
  { runId: "run-remind", count: 45_000, spanMs: -1_000 },
];

const saver = path === undefined ? new PostgresSaver({ url }) : new SqliteSaver({ path });
await saver.setup();
if (!(await saver.getRun("run-mail"))) {
  await executeOriginals();
  await (path === undefined ? copyOnPostgres() : copyOnSqlite(path));
}
const data = openDataApi(saver);
const requests: Readonly<Record<string, () => Promise<number | undefined>>> = {
  "a day, all workflows": async () => (await data.getStats!({})).workflows.length,
  "a day, with failure groups": async () => (await data.getStats!({ graph: "billing" })).failures[0]?.count,
  "the backlog metrics": async () => (await readBacklog(saver, Date.now())).size,
  inbox: async () => (await data.searchThreads({ inbox: true, limit: 50 })).threads.length,
  ...Object.fromEntries(
    (["succeeded", "failed", "cancelled", "queued"] as const).map((status) => [
      `${status} runs`,
      async () => (await data.searchRuns({ statuses: [status], limit: 50 })).runs.length,
    ]),
  ),
};
const rows = [];
for (const [request, send] of Object.entries(requests)) rows.push({ request, ...(await measure(send)) });
console.log(`${saver.kind}, best of ${samples}\n\n${markdownTable(rows)}`);
await saver.close();

async function measure(send: () => Promise<number | undefined>): Promise<Record<string, number>> {
  const best = { results: 0, ms: Number.POSITIVE_INFINITY, "CPU ms of this process": Number.POSITIVE_INFINITY };
  for (let sample = 0; sample < samples; sample++) {
    const [startMs, startUsage] = [performance.now(), process.cpuUsage()];
    best.results = (await send()) ?? 0;
    const { user, system } = process.cpuUsage(startUsage);
    best.ms = Math.min(best.ms, performance.now() - startMs);
    best["CPU ms of this process"] = Math.min(best["CPU ms of this process"], (user + system) / 1_000);
  }
  return best;
}

async function executeOriginals(): Promise<void> {
  const graphs = {
    mail: workflow("mail", () => "sent"),
    billing: workflow("billing", (_: string, ctx) => ctx.task("charge", () => Promise.reject(new Error("down")))),
    approve: workflow("approve", (_: string, ctx) => ctx.interrupt("Send it?")),
    remind: workflow("remind", (_: string, ctx) => ctx.sleep(30 * dayMs)),
  };
  await using app = createApp({ graphs, store: url, logger: { log() {} } });
  await app.start();
  for (const graph of Object.keys(graphs)) {
    const runId = `run-${graph}`;
    await app.runs.submit({ graph, runId, threadId: runId, input: "x".repeat(200) });
    const hasStopped = async () => !["queued", "running"].includes((await app.runs.get(runId)).status);
    await until(hasStopped, { what: `${runId} to end or pause`, timeoutMs: 60_000 });
  }
}

/** Returns the SQL for a JSON text of the copy `n`, with the copy's ID and times. */
async function copyOfJson(text: string, { runId, count, spanMs }: Copies): Promise<string> {
  const { spec, state } = (await saver.getRun(runId))!;
  const shift = (json: string, field: string, atMs = 0) =>
    `replace(${json}, '"${field}":${atMs}', '"${field}":' || (${atMs} - n * ${spanMs} / ${count}))`;
  const renamed = `replace(${text}, '${runId}', '${runId}' || n)`;
  return shift(shift(renamed, "createdAtMs", spec.createdAtMs), "atMs", state.outcome?.atMs);
}

async function copyOnPostgres(): Promise<void> {
  const sql = postgres(url, { max: 1 });
  for (const each of copies) {
    const id = `'${each.runId}' || n`;
    const json = async (column: string) =>
      `convert_to(${await copyOfJson(`convert_from(${column}, 'UTF8')`, each)}, 'UTF8')`;
    const changed: Readonly<Record<string, string>> = {
      ...{ thread_id: id, run_id: id, first_run: id },
      ...{ spec: await json("spec"), outcome: await json("outcome") },
    };
    for (const [table, key] of Object.entries({ threads: "thread_id", runs: "run_id", specs: "run_id" })) {
      const { columns } = await sql.unsafe(`SELECT * FROM agentmatic.${table} LIMIT 0`);
      await sql.unsafe(`INSERT INTO agentmatic.${table} SELECT ${columns.map(({ name }) => changed[name] ?? name)}
        FROM agentmatic.${table}, generate_series(${each.count}::bigint, 1, -1) n WHERE ${key} = '${each.runId}'`);
    }
  }
  await sql`VACUUM ANALYZE`.finally(() => sql.end());
}

async function copyOnSqlite(file: string): Promise<void> {
  const database = new DatabaseSync(file);
  database.exec("PRAGMA cache_size = -500000");
  for (const each of copies) {
    const original = database.prepare("SELECT id, thread FROM agentmatic_runs WHERE run = ?").get(each.runId)!;
    const { last } = database.prepare("SELECT max(id) AS last FROM agentmatic_runs").get()!;
    const [id, name] = [`${last} + ${each.count + 1} - n`, `'${each.runId}' || n`];
    const tables: Readonly<Record<string, Readonly<Record<string, string>>>> = {
      threads: { id, thread: name, run_id: name },
      runs: { id, run: name, thread: id, state: await copyOfJson("state", each) },
      specs: { id, spec: await copyOfJson("spec", each) },
    };
    for (const [table, changed] of Object.entries(tables)) {
      const columns = database.prepare(`SELECT name FROM pragma_table_info('agentmatic_${table}')`).all();
      database.exec(`WITH RECURSIVE numbers(n) AS (SELECT ${each.count} UNION ALL SELECT n - 1 FROM numbers WHERE n > 1)
        INSERT INTO agentmatic_${table} SELECT ${columns.map((column) => changed[String(column.name)] ?? column.name)}
        FROM agentmatic_${table}, numbers WHERE id = ${table === "threads" ? original.thread : original.id}`);
    }
  }
  database.close();
}
