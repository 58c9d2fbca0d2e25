import type { Turn } from "../harness/chat-client.ts";
import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import { peakMemoryMiB } from "../harness/process-stats.ts";
import type { Row } from "../harness/report.ts";
import { runConcurrently } from "../harness/run-concurrently.ts";
import { queryNumber } from "../harness/stores.ts";

const turn: Turn = { script: { tokens: 8, tokenLength: 128, intervalMs: 0, callsTool: false }, messageLength: 1024 };

/**
 * Measures the turns around the 10th and the 1,000th of one thread. The service takes every turn, because its memory is
 * of interest. LangGraph.js graphs would need minutes for that, so they receive the turns in between as one input.
 */
export async function* growth(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const { client, app, store } = deployment;
  const takeTurns = (count: number) => runConcurrently(count, 1, () => client.turn("long", turn));
  const walBytes = () => queryNumber(store.url, "SELECT pg_current_wal_insert_lsn() - '0/0'");
  const sampleSize = system.app === "service" ? 16 : 6;
  await runConcurrently(quick ? 2 : 200, 8, (index) => client.turn(`warm-up-${index % 40}`, turn));
  let taken = 0;
  for (const target of quick ? [10] : [10, 1_000]) {
    const skipped = target - sampleSize / 2 - taken;
    if (system.app === "service") await takeTurns(skipped);
    else await client.turn("long", { ...turn, earlierMessages: 2 * (skipped - 1) });
    const walBefore = await walBytes();
    const { results, cpu } = await measureCpu(deployment, () => takeTurns(sampleSize));
    taken += skipped + sampleSize;
    yield {
      turn: target,
      ...cpu,
      "KiB to client": results.at(-1)!.bytes / 1024,
      "KiB of WAL": ((await walBytes()) - walBefore) / sampleSize / 1024,
      "app peak MiB": peakMemoryMiB(app.pid),
    };
  }
}
