import { setTimeout as sleep } from "node:timers/promises";
import type { Turn } from "../harness/chat-client.ts";
import { deploy, type System } from "../harness/deployment.ts";
import { MeteringProxy } from "../harness/metering-proxy.ts";
import type { Row } from "../harness/report.ts";
import { runConcurrently } from "../harness/run-concurrently.ts";

const turn: Turn = { script: { tokens: 4, tokenLength: 4, intervalMs: 0, callsTool: false }, messageLength: 200 };
const addedLatencyMs = 100;

/** Counts the store round trips that the first token waits for, from how much later it arrives when the store is slow. */
export async function* lag(system: System, quick: boolean): AsyncGenerator<Row> {
  const store = new MeteringProxy();
  await using deployment = await deploy(system, { store });
  const { client } = deployment;
  await runConcurrently(quick ? 4 : 48, 4, (index) => client.turn(`warm-up-${index}`, turn));
  client.disconnect();
  const fastestMs = async (latencyMs: number) => {
    store.latencyMs = latencyMs;
    const turns = await runConcurrently(5, 1, () => sleep(2 * latencyMs).then(() => client.turn("measured", turn)));
    return Math.min(...turns.map(({ firstTokenMs }) => firstTokenMs));
  };
  const nearMs = await fastestMs(0);
  yield { "first token ms": nearMs, "round trips": ((await fastestMs(addedLatencyMs)) - nearMs) / addedLatencyMs };
}
