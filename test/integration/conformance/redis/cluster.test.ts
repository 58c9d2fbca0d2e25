/** P21: runs the whole suite on a two-node cluster, which shows that no script spans two hash tags. */
import { afterAll, expect, test } from "vitest";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { admitAndClaim, commitStep } from "../../../../src/testing/conformance/fixtures.ts";
import { saverCases } from "../../../../src/testing/mod.ts";
import { RedisCluster, sendCommand } from "../../../support/redis/redis-cluster.ts";
import type { RedisServer } from "../../../support/redis.ts";
import { findMissingDependency, redisContext } from "../redis.ts";
import { runSuite } from "../run-suite.ts";

let cluster: RedisCluster | undefined;
let nodes: readonly RedisServer[] = [];
afterAll(() => cluster?.[Symbol.asyncDispose]());

const missing = await findMissingDependency(makeCluster);
const connection = () => ({ url: `${nodes[0]!.url}?agentmatic_cluster=true` });

runSuite("redis saver on a cluster", async () => redisContext(connection()), missing, saverCases);

test("P21: spreads threads over both nodes and keeps each thread on one", async () => {
  const saver = new RedisSaver({ ...connection(), prefix: "spread" });
  await saver.setup();
  for (let index = 0; index < 20; index++) {
    const held = await admitAndClaim(saver, { threadId: `thread-${index}` });
    await commitStep(saver, held);
  }
  await saver.close();
  const keys = await Promise.all(nodes.map((node) => sendCommand(node, "KEYS", "spread:{t:*") as Promise<string[]>));
  const threads = keys.map((list) => new Set(list.map((key) => /\{t:(.*)\}/.exec(key)![1]!)));
  expect(threads.map((set) => set.size > 0)).toEqual([true, true]);
  expect([...threads[0]!].filter((thread) => threads[1]!.has(thread))).toEqual([]);
});

test("rejects a cluster node when cluster mode is off", async () => {
  const saver = new RedisSaver({ url: nodes[0]!.url, prefix: "alone" });
  const setups = await Promise.allSettled(
    Array.from({ length: 20 }, (_, index) => new RedisSaver({ url: nodes[0]!.url, prefix: `alone-${index}` }).setup()),
  );
  const rejected = setups.filter((result) => result.status === "rejected");
  expect(rejected.length).toBeGreaterThan(0);
  for (const { reason } of rejected) expect(reason).toMatchObject({ code: "FailedPrecondition" });
  expect(String(rejected[0]!.reason)).toContain("cluster");
  await saver.close();
});

async function makeCluster(): Promise<void> {
  cluster = await RedisCluster.start(2);
  nodes = cluster.nodes;
}
