import postgres from "postgres";
import type { Row } from "../e2e/harness/report.ts";
import { runConcurrently } from "../e2e/harness/run-concurrently.ts";
import { queryNumber } from "../e2e/harness/stores.ts";
import { type BenchCluster, callRunsApi } from "./bench-cluster.ts";

const runsPerWorker = 40;
const concurrentRunsPerWorker = 5;
const workersPerCoordinator = 5;

/** Counts Postgres connections, and how evenly several coordinators spread short runs. */
export async function* fleet(cluster: BenchCluster, size = 20): AsyncGenerator<Row> {
  // Pools adapt to the limit, and the benchmarks' server allows more than Postgres's default.
  const sql = postgres(cluster.store.url, { max: 1 });
  await sql`ALTER ROLE CURRENT_USER CONNECTION LIMIT 100`.finally(() => sql.end());
  cluster.countsQueries = false;
  const workers = await runConcurrently(size, 2, () => cluster.addWorker(100));
  const replicas = Math.max(2, Math.ceil(size / workersPerCoordinator));
  const coordinators = await runConcurrently(replicas, 2, () => cluster.addCoordinator(workers));
  let submitted = 0;
  const executedBy = await runConcurrently(size * runsPerWorker, size * concurrentRunsPerWorker, async () => {
    const coordinator = coordinators[submitted++ % replicas]!;
    const run = { graph: "sleep", input: { ms: 200 + (submitted % 7) * 100 } };
    const { runId } = await callRunsApi<{ runId: string }>(coordinator, "/runs", run);
    return (await callRunsApi<{ output: { worker: string } }>(coordinator, `/runs/${runId}/result`)).output.worker;
  });
  const shares = workers.map(({ address }) => executedBy.filter((worker) => worker === address).length / runsPerWorker);
  yield {
    workers: size,
    coordinators: replicas,
    connections: await queryNumber(
      cluster.store.url,
      "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'agentmatic'",
    ),
    "least load / mean": Math.min(...shares),
    "most load / mean": Math.max(...shares),
  };
}
