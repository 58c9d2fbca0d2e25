import { setTimeout as sleep } from "node:timers/promises";
import type { Turn } from "../harness/chat-client.ts";
import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import { percentile, type Row, sum } from "../harness/report.ts";
import { runConcurrently } from "../harness/run-concurrently.ts";

const script = { tokens: 200, tokenLength: 4, intervalMs: 20, callsTool: true };
const measured: Turn = { script, messageLength: 200 };
const warmUp: Turn = { script: { ...script, tokens: 60, intervalMs: 2 }, messageLength: 200 };
const seed: Turn = {
  script: { tokens: 1, tokenLength: 400, intervalMs: 0, callsTool: false },
  messageLength: 400,
  earlierMessages: 18,
};
const turnMs = script.tokens * script.intervalMs;
/** The mock model's own time to first token: the tool call, then one token. */
const modelDelayMs = 2 * script.intervalMs;

/** Users arrive over one turn's duration on threads of 20 messages, and take a second turn unless the first ran late. */
export async function* chat(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const { client } = deployment;
  await runConcurrently(quick ? 2 : system.provider ? 75 : 150, 25, (index) => client.turn(`warm-up-${index}`, warmUp));
  for (const users of quick ? [2] : system.provider ? [50] : [50, 500]) {
    client.disconnect();
    await runConcurrently(users, 16, (user) => client.turn(`${users}-${user}`, seed));
    const lastStartMs = performance.now() + 2 * turnMs;
    const converse = async (user: number) => {
      await sleep((user / users) * turnMs);
      const turns = [await client.turn(`${users}-${user}`, measured)];
      if (performance.now() < lastStartMs) turns.push(await client.turn(`${users}-${user}`, measured));
      return turns;
    };
    const { results, cpu } = await measureCpu(deployment, async () =>
      (await runConcurrently(users, users, converse)).flat(),
    );
    const addedMs = results.map(({ firstTokenMs }) => firstTokenMs - modelDelayMs);
    yield {
      users,
      ...cpu,
      "first token p50 ms": percentile(addedMs, 50),
      "p99 ms": percentile(addedMs, 99),
      "KiB to client": sum(results.map(({ bytes }) => bytes)) / results.length / 1024,
    };
  }
}
