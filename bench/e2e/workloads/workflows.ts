import { DatabaseSync } from "node:sqlite";
import type { WorkflowName } from "../app/backend.ts";
import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import type { Row } from "../harness/report.ts";
import { queryNumber } from "../harness/stores.ts";

const sizes: readonly (readonly [WorkflowName, number])[] = [
  ["sequence", 1_000],
  ["fan-out", 1_000],
  ["rounds", 100],
];

/** Runs one workflow of each shape at two sizes, after the smaller size to warm up. The figures are per run. */
export async function* workflows(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const run = async (name: WorkflowName, size: number): Promise<number[]> => {
    const body = JSON.stringify({ name, size });
    return [await (await fetch(`${deployment.url}/workflows`, { method: "POST", body })).json()];
  };
  for (const [name, fullSize] of sizes) {
    const smaller = quick ? 2 : fullSize;
    await run(name, smaller);
    for (const size of [smaller, smaller * 10]) {
      const storedBefore = await countStoredBytes(deployment.store.url);
      const { results, cpu } = await measureCpu(deployment, () => run(name, size));
      const { workers: _none, ...used } = cpu;
      yield {
        workflow: name,
        size,
        ...used,
        "KiB read": results[0]! / 1024,
        "KiB stored": ((await countStoredBytes(deployment.store.url)) - storedBefore) / 1024,
      };
    }
  }
}

/** Counts the live rows of Postgres, and the used pages of SQLite. */
async function countStoredBytes(url: string): Promise<number> {
  if (url.startsWith("sqlite:")) {
    using database = new DatabaseSync(url.slice("sqlite://".length), { readOnly: true });
    const used =
      "SELECT (page_count - freelist_count) * page_size AS bytes FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
    return Number(database.prepare(used).get()!.bytes);
  }
  const sizes = ["threads", "runs", "checkpoints", "writes", "documents"].map(
    (table) => `(SELECT coalesce(sum(pg_column_size(t.*)), 0) FROM agentmatic.${table} t)`,
  );
  return await queryNumber(url, `SELECT ${sizes.join(" + ")}`);
}
