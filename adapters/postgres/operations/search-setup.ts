/** Adds the search columns and indexes to a store that other processes may be using. */
import { AgentmaticError } from "../../../src/errors.ts";
import type { RetryingClient } from "../connection/retrying-client.ts";
import { documentSearchSchema, runIndexes } from "../sql/search.ts";

const limitMs = 60 * 60 * 1000;
/** Up to this table size, indexes are built without CONCURRENTLY, which blocks admissions for under a second. */
const maxBlockingBytes = 8 * 1024 * 1024;

/** A role that does not own the tables skips this, so that it can still execute runs. */
export async function setupSearch(client: RetryingClient, name: string, isBehindPooler: boolean): Promise<void> {
  const schema = `"${name}"`;
  const listIndexes = `SELECT c.relname FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    WHERE i.indisvalid AND i.indrelid IN ('${schema}.specs'::regclass, '${schema}.documents'::regclass)`;
  const missingIndexes = (valid: readonly unknown[]) =>
    Object.entries(runIndexes(schema)).filter(([index]) => !valid.includes(index));
  const lock = (purpose: string) => `hashtextextended('agentmatic ${purpose} ${name}', 0)`;
  const transact = (statements: string) =>
    client.run(
      `SET LOCAL statement_timeout = ${limitMs}; SELECT pg_advisory_xact_lock(${lock("search")}); ${statements}`,
      [],
      { limitMs },
    );

  const valid = (await client.run(listIndexes, [])).flat();
  try {
    if (!valid.includes("documents_terms")) await transact(documentSearchSchema(schema));
    const missing = missingIndexes(valid);
    if (missing.length === 0) return;
    const [bytes] = (await client.run(`SELECT pg_table_size('${schema}.specs')`, [])).flat();
    if (isBehindPooler || Number(bytes) <= maxBlockingBytes) {
      await transact(missing.map(([index, on]) => `CREATE INDEX IF NOT EXISTS ${index} ON ${on};`).join("\n"));
      return;
    }
    await client.withSession(async (run) => {
      // Waiting for another builder would deadlock, since a concurrent build waits for every open statement.
      const [isBuilder] = (await run(`SELECT pg_try_advisory_lock(${lock("indexes")})`)).flat();
      if (isBuilder !== true) return;
      await run(`SET statement_timeout = ${limitMs}`);
      for (const [index, on] of missingIndexes((await run(listIndexes)).flat())) {
        // An interrupted build leaves an invalid index behind.
        await run(`DROP INDEX CONCURRENTLY IF EXISTS ${schema}.${index}`);
        await run(`CREATE INDEX CONCURRENTLY ${index} ON ${on}`);
      }
    });
  } catch (thrown) {
    if (!AgentmaticError.is(thrown) || thrown.details.sqlstate !== "42501") throw thrown;
  }
}
