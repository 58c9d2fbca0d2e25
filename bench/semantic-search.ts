// Measures semantic search on Postgres. Usage: node bench/semantic-search.ts [ITEMS]
// Figures are the CPU time of the server's backends, which depends little on what else the machine is doing.
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import postgres from "postgres";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { startPostgres } from "../test/support/postgres.ts";
import { generator } from "../test/support/seed.ts";
import { markdownTable } from "./e2e/harness/report.ts";

const items = Number(process.argv[2] ?? 80_000);
const plainItems = Math.min(items, 10_000);
const dimensions = 1_536;
const topics = 200;
const queries = 5;
const random = generator(1);
const noise = () => Array.from({ length: dimensions }, () => random() - 0.5);
const centers = Array.from({ length: topics }, noise);
const rows: [measure: string, result: string][] = [];

await withStore("postgres", plainItems, async ({ measure }) => {
  await measure(`Scan of ${plainItems} items without pgvector`, [randomEmbedding()]);
});
await withStore("pgvector", items, async ({ measure, sql, url }) => {
  const embeddings = Array.from({ length: queries }, randomEmbedding);
  const exact = await measure(`Scan of ${items} items with pgvector`, embeddings);

  await using builder = new PostgresSaver({ url });
  await builder.searchIndex.nearest!({ keyPrefix: "bench/", embedding: embeddings[0]!, offset: 0, limit: 1 });
  let buildMs = 0;
  for (let isBuilding = true; isBuilding; await setTimeout(500)) {
    // The builder holds this lock until it has finished.
    const [build] = await sql`SELECT pid FROM pg_locks WHERE locktype = 'advisory'`;
    if (build) buildMs = cpuMsOf(build.pid);
    isBuilding = build !== undefined;
  }
  rows.push(["Building the index", `${Math.round(buildMs)} ms`]);
  await measure("The scan that finds the new index", embeddings.slice(0, 1));
  const approximate = await measure("Search through the index", embeddings);
  const hits = exact.flatMap((keys, at) => keys.filter((key) => approximate[at]!.includes(key)));
  rows.push(["Of the 10 best items, it finds", `${hits.length / queries}`]);
});
console.log(
  `${dimensions} dimensions, ${topics} topics, server CPU\n\n${markdownTable(rows.map(([measure, result]) => ({ measure, result })))}`,
);

interface Store {
  readonly url: string;
  readonly sql: postgres.Sql;
  /** Adds a row with the mean cost, and returns the 10 best keys of each search. */
  measure(label: string, embeddings: readonly number[][]): Promise<string[][]>;
}

async function withStore(tool: "postgres" | "pgvector", count: number, work: (store: Store) => Promise<void>) {
  const { url, stop } = await startPostgres(tool);
  const sql = postgres(url, { max: 1 });
  // In pooler mode, the saver uses an index but does not build one.
  const saver = new PostgresSaver({ url, pooler: true });
  const serverCpuMs = async () =>
    (await sql`SELECT pid FROM pg_stat_activity WHERE application_name = 'agentmatic'`).reduce(
      (sum, { pid }) => sum + cpuMsOf(pid),
      0,
    );
  try {
    await saver.setup();
    await sql`ALTER DATABASE postgres SET maintenance_work_mem = '1GB'`;
    await seed(sql, count);
    await work({
      url,
      sql,
      async measure(label, embeddings) {
        const [before, found] = [await serverCpuMs(), [] as string[][]];
        for (const embedding of embeddings) {
          const ranked = await saver.searchIndex.nearest!({ keyPrefix: "bench/", embedding, offset: 0, limit: 1_000 });
          found.push(ranked.slice(0, 10).map(({ key }) => key));
        }
        rows.push([label, `${Math.round(((await serverCpuMs()) - before) / embeddings.length)} ms`]);
        return found;
      },
    });
  } finally {
    await Promise.all([saver.close(), sql.end()]);
    await stop();
  }
}

/** Items form clusters, as embeddings of text do. Short numbers keep the loading quick. */
function randomEmbedding(): number[] {
  return centers[Math.floor(random() * topics)]!.map((value) => Math.round(1e4 * (value + random() - 0.5)));
}

async function seed(sql: postgres.Sql, count: number): Promise<void> {
  for (let start = 0; start < count; start += 500) {
    const values = Array.from(
      { length: Math.min(500, count - start) },
      (_, at) => `('bench/${start + at}', '1', '', '{${randomEmbedding()}}')`,
    );
    await sql.unsafe(`INSERT INTO agentmatic.documents (key, document_version, value, embedding) VALUES ${values}`);
  }
  await sql`VACUUM ANALYZE agentmatic.documents`;
}

function cpuMsOf(pid: number): number {
  return Number(readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ")[0]) / 1e6;
}
