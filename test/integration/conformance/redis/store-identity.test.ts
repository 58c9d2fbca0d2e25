// A running saver must never use a different store from the one it first connected to.
import { expect, test } from "vitest";
import { slotOf } from "../../../../adapters/redis/connection/cluster-slots.ts";
import { makeKeys } from "../../../../adapters/redis/keys.ts";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import {
  admitAndClaim,
  commitStep,
  freshId,
  newSpec,
  nextCommit,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RedisCluster, sendCommand } from "../../../support/redis/redis-cluster.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { startRedis } from "../../../support/redis.ts";

const keys = makeKeys("agentmatic");
const storeReplaced = { code: "Unavailable", details: { reason: "store-replaced" } };

test.concurrent("does not write to or set up a server that restarted empty", async () => {
  await using server = await startRedis({ appendonly: "no" });
  await using saver = new RedisSaver({ url: server.url, durability: "none" });
  await saver.setup();
  const held = await admitAndClaim(saver);
  await server.kill();
  await server.start();
  expect(await saver.commit([nextCommit(held)])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  await expect(admit(saver)).rejects.toMatchObject(storeReplaced);
  await expect(saver.head(held.threadId)).rejects.toMatchObject(storeReplaced);
  await expect(saver.setup()).rejects.toMatchObject(storeReplaced);
  expect(await sendCommand(server, "DBSIZE")).toBe(0);
});

test.concurrent.for(["TCP", "REST"])(
  "rejects calls after detecting a different store, until the original returns (%s)",
  async (transport) => {
    await using server = await startRedis();
    await using proxy = await RestProxy.start(server.url);
    await using saver = new RedisSaver(
      transport === "TCP" ? { url: server.url } : { url: proxy.url, token: proxy.token },
    );
    await saver.setup();
    const { id } = await saver.identity();
    await sendCommand(server, "FLUSHALL");
    await expect(saver.setup()).rejects.toMatchObject(storeReplaced);
    expect(await sendCommand(server, "DBSIZE")).toBe(0);
    await using newcomer = new RedisSaver({ url: server.url });
    await newcomer.setup();
    await sendCommand(server, "HSET", keys.meta[0]!, "id", id);
    await admit(saver);
    await sendCommand(server, "HSET", keys.meta[0]!, "id", "another");
    await expect(saver.identity()).rejects.toMatchObject(storeReplaced);
    await expect(admit(saver)).rejects.toMatchObject(storeReplaced);
    await sendCommand(server, "HSET", keys.meta[0]!, "id", id);
    await commitStep(saver, await admitAndClaim(saver));
  },
);

test.concurrent("stops using all cluster nodes when the store ID is lost", async () => {
  await using cluster = await RedisCluster.start(2);
  await using saver = new RedisSaver({ url: cluster.nodes[0]!.url, cluster: true });
  await saver.setup();
  await admitAndClaim(saver);
  const home = cluster.nodeOf(slotOf(keys.meta[0]!));
  const threadIds = Array.from({ length: 100 }, () => freshId("thread"));
  const threadOn = (node: number) => threadIds.find((id) => cluster.nodeOf(slotOf(keys.thread(id)[0]!)) === node)!;
  for (const node of cluster.nodes) {
    await sendCommand(node, "FLUSHALL");
    await sendCommand(node, "CLIENT", "KILL", "TYPE", "normal");
  }
  await expect(saver.head(threadOn(home))).rejects.toMatchObject(storeReplaced);
  await expect(saver.head(threadOn(1 - home))).rejects.toMatchObject(storeReplaced);
});

test.concurrent("reconnects to a node while it migrates the slot with the store ID", async () => {
  await using cluster = await RedisCluster.start(1);
  const [source, target] = [cluster.nodes[0]!, await cluster.addMaster()];
  await using saver = new RedisSaver({ url: source.url, cluster: true });
  await saver.setup();
  const held = await admitAndClaim(saver, { threadId: "staying" });
  const slot = String(slotOf(keys.meta[0]!));
  await sendCommand(
    target,
    "CLUSTER",
    "SETSLOT",
    slot,
    "IMPORTING",
    String(await sendCommand(source, "CLUSTER", "MYID")),
  );
  await sendCommand(
    source,
    "CLUSTER",
    "SETSLOT",
    slot,
    "MIGRATING",
    String(await sendCommand(target, "CLUSTER", "MYID")),
  );
  await sendCommand(source, "MIGRATE", "127.0.0.1", String(target.port), keys.meta[0]!, "0", "5000");
  await sendCommand(source, "CLIENT", "KILL", "TYPE", "normal");
  await commitStep(saver, held);
  await saver.identity();
});

function admit(saver: RedisSaver): Promise<unknown> {
  return saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue" });
}
