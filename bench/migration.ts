// Usage: node bench/migration.ts [RECORDS]
// Measures the migration of a Postgres store of release 0.8. Of every five records, one is a plain run, two are a run that has
// waited for a signal, and two a run that has asked a question. One run in a hundred is still paused.
import postgres from "postgres";
import { systemPorts } from "../src/ports.ts";
import { migrateStore } from "../src/upgrade/migrate-store.ts";
import { loadAppApi } from "../test/integration/compatibility/steps-in-flight.ts";
import { root } from "../test/support/imports.ts";
import { createDatabase } from "../test/support/postgres.ts";
import { checkoutRelease } from "../test/support/releases.ts";
import { until } from "../test/support/wait.ts";

const recordCount = Number(process.argv[2] ?? 100_000);
const sets = Math.ceil(recordCount / 5);
/** Stands in every ID of the runs that are copied. */
const mark = "TEMPLATE";
const copies = { plain: sets, signal: sets, ask: sets, paused: Math.ceil((3 * sets) / 100) };

const url = await createDatabase();
await writeTemplates();
await copyTemplates();
const saver = (await loadAppApi(root)).PostgresSaver.fromUrl(url);
const [startMs, startUsage] = [performance.now(), process.cpuUsage()];
const { readMs } = await migrateStore({ saver, ports: systemPorts, graphs: new Map() }, { isExclusive: true });
const seconds = (performance.now() - startMs) / 1_000;
const megabytes = Math.round(process.resourceUsage().maxRSS / 1_024);
const { user, system } = process.cpuUsage(startUsage);
console.log({
  records: recordCount,
  seconds,
  checkSeconds: readMs / 1_000,
  cpuSeconds: (user + system) / 1e6,
  megabytes,
});
await saver.close();
process.exit(0);

async function writeTemplates(): Promise<void> {
  const api = await loadAppApi(checkoutRelease("0.8.0"));
  const job = api.workflow("job", async (kind: string, ctx) => {
    if (kind === "signal" || kind === "paused") await ctx.waitForSignal("go");
    return kind === "ask" ? ctx.interrupt("OK?") : kind;
  });
  await using store = api.PostgresSaver.fromUrl(url);
  await using app = api.createApp({ graphs: { job }, store, logger: { log() {} } });
  await app.start();
  for (const kind of Object.keys(copies)) {
    const runId = `${mark}-${kind}`;
    const run = await app.graphs.job.submit(kind, { runId });
    if (kind !== "plain") await until(async () => (await app.runs.get(runId)).status === "interrupted", { what: kind });
    if (kind === "signal") await run.signal("go");
    if (kind === "ask") await app.runs.resume({ threadId: runId, answer: true, runId: `answer-${runId}` });
    if (kind !== "paused") await run.result();
  }
}

async function copyTemplates(): Promise<void> {
  const sql = postgres(url, { max: 1, onnotice() {} });
  const id = "md5(n::text)";
  for (const table of ["threads", "runs", "specs", "checkpoints", "writes", "documents"]) {
    const columns = await sql`SELECT column_name AS name, data_type AS type FROM information_schema.columns
      WHERE table_schema = 'agentmatic' AND table_name = ${table} AND is_generated = 'NEVER' ORDER BY ordinal_position`;
    const values = columns.map(({ name, type }) => {
      if (type === "text") return `replace(t.${name}, '${mark}', ${id})`;
      const isJson = type === "bytea" && (name === "spec" || name === "input");
      return isJson ? `convert_to(replace(convert_from(t.${name}, 'UTF8'), '${mark}', ${id}), 'UTF8')` : `t.${name}`;
    });
    const key = { specs: "run_id", documents: "key" }[table] ?? "thread_id";
    for (const [kind, count] of Object.entries(copies))
      await sql.unsafe(`INSERT INTO agentmatic.${table} (${columns.map(({ name }) => name)})
        SELECT ${values} FROM agentmatic.${table} t, generate_series(1, ${count}) n WHERE t.${key} LIKE '%${mark}-${kind}%'`);
  }
  await sql.unsafe("VACUUM ANALYZE");
  await sql.end();
}
