import type { Turn } from "../harness/chat-client.ts";
import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import { MeteringProxy } from "../harness/metering-proxy.ts";
import type { Row } from "../harness/report.ts";
import { runConcurrently } from "../harness/run-concurrently.ts";

const turn: Turn = { script: { tokens: 8, tokenLength: 128, intervalMs: 0, callsTool: true }, messageLength: 1024 };
const sampleSize = 4;
/** A server reads a thread's latest runs, which must not include the artificially large input. */
const settlingTurns = 4;

/** Measures the traffic of a turn around the 20th and the 200th of one thread. The turns in between go in as one input. */
export async function* thread(system: System, quick: boolean): AsyncGenerator<Row> {
  const proxies = { store: new MeteringProxy(), workers: new MeteringProxy() };
  await using deployment = await deploy(system, proxies);
  const { client } = deployment;
  await runConcurrently(quick ? 2 : 48, 4, (index) => client.turn(`warm-up-${index}`, turn));
  client.disconnect();
  let taken = 0;
  for (const target of [20, 200]) {
    await client.turn("long", { ...turn, earlierMessages: 2 * (target - taken - 1 - settlingTurns) });
    await runConcurrently(settlingTurns, 1, () => client.turn("long", turn));
    proxies.store.bytes = proxies.workers.bytes = 0;
    const { results, cpu } = await measureCpu(deployment, () =>
      runConcurrently(sampleSize, 1, () => client.turn("long", turn)),
    );
    taken = target + sampleSize;
    yield {
      turn: target,
      ...cpu,
      "client KiB": results.at(-1)!.bytes / 1024,
      "worker link KiB": proxies.workers.bytes / sampleSize / 1024,
      "Postgres KiB": proxies.store.bytes / sampleSize / 1024,
    };
  }
}
