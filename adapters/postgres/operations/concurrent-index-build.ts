/** Builds indexes on a store that other processes are using. */
import type { RetryingClient } from "../connection/retrying-client.ts";

export async function listValidIndexes(client: RetryingClient, name: string): Promise<readonly unknown[]> {
  return (await client.run(listIndexesStatement(name), [])).flat();
}

/** Builds those of `indexes` that are missing, without blocking writes. Does nothing while another process builds any. */
export function buildIndexesConcurrently(
  client: RetryingClient,
  name: string,
  indexes: Readonly<Record<string, string>>,
  settings: readonly string[],
): Promise<void> {
  return client.withSession(async (run) => {
    // Waiting for another builder would deadlock, since a concurrent build waits for every open statement.
    const [isBuilder] = (
      await run(`SELECT pg_try_advisory_lock(hashtextextended('agentmatic indexes ${name}', 0))`)
    ).flat();
    if (isBuilder !== true) return;
    for (const setting of settings) await run(setting);
    const valid = (await run(listIndexesStatement(name))).flat();
    for (const [index, on] of Object.entries(indexes).filter(([index]) => !valid.includes(index))) {
      for (const statement of rebuildStatements(name, index, on)) await run(statement);
    }
  });
}

/** Drops the index first, because an interrupted build leaves an invalid one behind. */
export function rebuildStatements(name: string, index: string, on: string): string[] {
  return [`DROP INDEX CONCURRENTLY IF EXISTS "${name}".${index}`, `CREATE INDEX CONCURRENTLY ${index} ON ${on}`];
}

function listIndexesStatement(name: string): string {
  return `SELECT c.relname FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    WHERE i.indisvalid AND i.indrelid = '"${name}".documents'::regclass`;
}
