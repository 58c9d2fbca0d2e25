import type { Sql } from "postgres";

/**
 * Copies a thread's record, only run, checkpoints and pending writes in bulk. Its run must have the thread's ID. The copies
 * are indexed as `stepMs` apart, and each has its run a millisecond after its record.
 */
export async function copyThread(sql: Sql, threadId: string, copies: number, stepMs: number): Promise<void> {
  const source = `SELECT md5($1 || n) COLLATE "C" AS id, created_ms + n * ${stepMs} AS at
    FROM agentmatic.documents, generate_series(1, ${copies}) n WHERE key = 'thread/' || $1 ORDER BY id`;
  const spec = `regexp_replace(replace(convert_from(spec, 'UTF8'), $1, id), '"createdAtMs":[0-9.]+', '"createdAtMs":' || at + 1)`;
  const changed: Readonly<Record<string, string>> = {
    key: "'thread/' || id",
    created_ms: "at",
    terms: "('~' || at) || terms[2:]",
    thread_id: "id",
    run_id: "id",
    first_run: "id",
    spec: `convert_to(${spec}, 'UTF8')`,
  };
  const originals = {
    documents: "key = 'thread/' || $1",
    threads: "thread_id = $1",
    runs: "run_id = $1",
    specs: "run_id = $1",
    checkpoints: "thread_id = $1",
    writes: "thread_id = $1",
  };
  for (const [table, condition] of Object.entries(originals)) {
    // Only reads are measured.
    await sql.unsafe(`ALTER TABLE agentmatic.${table} SET UNLOGGED`);
    const { columns } = await sql.unsafe(`SELECT * FROM agentmatic.${table} LIMIT 0`);
    const values = columns.map(({ name }) => changed[name] ?? name);
    await sql.unsafe(
      `INSERT INTO agentmatic.${table} SELECT ${values} FROM agentmatic.${table}, (${source}) copies WHERE ${condition}`,
      [threadId],
    );
  }
}
