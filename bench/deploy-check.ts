/**
 * What `agentmatic check` costs on Postgres: `node bench/deploy-check.ts [RUNS]`.
 *
 * One run executes five tasks and a sleep, and then waits for a signal. The others are SQL copies of it. The check runs from the built
 * package, in a process of its own.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import postgres from "postgres";
import { buildIfNeeded } from "../scripts/build.ts";
import { createDatabase } from "../test/support/postgres.ts";

const runCount = Number(process.argv[2] ?? 100_000);
const dist = (path: string) => pathToFileURL(join(import.meta.dirname, "../dist", path));
// The maxRSS of resourceUsage would include the memory of this process.
const config = `import { readFileSync } from "node:fs";
import { workflow } from "${dist("src/mod.js")}";
import { createApp } from "${dist("adapters/app/mod.js")}";
const order = workflow("order", async (id, ctx) => {
  for (const name of ["load", "price", "reserve", "charge", "mail"]) await ctx.task(name, () => ({ id, text: "x".repeat(200) }));
  await ctx.sleep(1_000, { id: "settle" });
  await ctx.waitForSignal("packed");
});
export const app = createApp({ graphs: { order } });
process.on("exit", () => {
  const { userCPUTime, systemCPUTime } = process.resourceUsage();
  const peakKiB = /VmHWM:\\s*(\\d+)/.exec(readFileSync("/proc/self/status", "utf8"))[1];
  console.error(\`CPU: \${((userCPUTime + systemCPUTime) / 1e6).toFixed(1)} s, peak memory: \${Math.round(peakKiB / 1024)} MiB\`);
});`;
const seed = `import { app } from "./agentmatic.config.mjs";
await app.start();
const run = await app.graphs.order.submit("7", { runId: "order-0", threadId: "order-0" });
while (!(await run.get()).interrupts[0]?.wait?.signal) await new Promise((resolve) => setTimeout(resolve, 50));
await app.close();`;

const built = await buildIfNeeded();
if (!built.ok) throw new Error(built.output);
const [url, cwd] = [await createDatabase(), mkdtempSync(join(tmpdir(), "agentmatic-bench-"))];
const node = (stdio: "ignore" | "inherit", ...args: string[]) =>
  spawnSync(process.execPath, args, { cwd, stdio, env: { ...process.env, AGENTMATIC_STORE: url } });
writeFileSync(join(cwd, "agentmatic.config.mjs"), config);
node("ignore", "--input-type=module", "--eval", seed);
await copyThread(url);
const startMs = performance.now();
process.exitCode = node("inherit", dist("bin/agentmatic.js").pathname, "check").status ?? 1;
console.log(`Elapsed: ${((performance.now() - startMs) / 1_000).toFixed(1)} s`);
rmSync(cwd, { recursive: true });

/** The copies keep the original's checkpoint IDs, which only have to be unique within a thread. */
async function copyThread(database: string): Promise<void> {
  const sql = postgres(database);
  const tables = await sql<{ name: string; columns: string[] }[]>`
    SELECT table_name AS name, array_agg(column_name::text) AS columns FROM information_schema.columns
    WHERE table_schema = 'agentmatic' GROUP BY table_name HAVING bool_or(column_name IN ('thread_id', 'run_id'))`;
  const renamed = (text: string) => `replace(${text}, 'order-0', 'order-' || copy)`;
  const copied = (column: string) => {
    if (column === "spec") return `convert_to(${renamed("convert_from(spec, 'UTF8')")}, 'UTF8')`;
    return ["thread_id", "run_id", "first_run"].includes(column) ? renamed(column) : column;
  };
  for (const { name, columns } of tables)
    await sql.unsafe(`INSERT INTO agentmatic.${name} (${columns})
      SELECT ${columns.map(copied)} FROM generate_series(1, ${runCount - 1}) copy, agentmatic.${name} ORDER BY copy`);
  await sql`ANALYZE`;
  await sql.end();
}
