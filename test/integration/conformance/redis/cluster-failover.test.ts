// P7, P21: cluster nodes that fail, are replaced or join. Tests run concurrently because clusters are slow to form.
import { execFile } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import process from "node:process";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { ClusterDiscovery } from "../../../../adapters/redis/connection/cluster-discovery.ts";
import { slotOf } from "../../../../adapters/redis/connection/cluster-slots.ts";
import { makeKeys } from "../../../../adapters/redis/keys.ts";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { type Logger, type Ports, systemPorts } from "../../../../src/ports.ts";
import {
  admitAndClaim,
  commitStep,
  freshId,
  type HeldClaim,
  nextCommit,
} from "../../../../src/testing/conformance/fixtures.ts";
import { nowMs as dueMs, pauseRun, wakeRuns } from "../../../../src/testing/conformance/wait-fixtures.ts";
import { VirtualClock } from "../../../../src/testing/virtual-clock.ts";
import { freePort } from "../../../support/free-port.ts";
import { certificate } from "../../../support/network/tls.ts";
import { RedisCluster, sendCommand } from "../../../support/redis/redis-cluster.ts";
import { type RedisServer, sharedRedis } from "../../../support/redis.ts";
import { until } from "../../../support/wait.ts";

const prefix = "nodes";
const keys = makeKeys(prefix);

test.concurrent("computes the same key slots as the server", async () => {
  await using cluster = await RedisCluster.start(1);
  const threads = ["a", "thread-1", "ä€😀", "{x}", "}{", "%7D"];
  for (const key of [...threads.flatMap((threadId) => keys.thread(threadId)), ...keys.index, ...keys.meta]) {
    expect(slotOf(key), key).toBe(await sendCommand(cluster.nodes[0]!, "CLUSTER", "KEYSLOT", key));
  }
});

test.concurrent("a slot map is fresh only until the next refresh is allowed", async () => {
  await using cluster = await RedisCluster.start(1);
  let nowMs = 0;
  const ports = { ...systemPorts, clock: { ...systemPorts.clock, monotonicMs: () => nowMs } };
  const discovery = new ClusterDiscovery({ url: cluster.nodes[0]!.url, timeoutMs: 5_000, ports });
  const map = await discovery.refresh();
  expect(discovery.fresh).toBe(map);
  nowMs += 1_000;
  expect(discovery.fresh).toBeUndefined();
});

test.concurrent("P33: a run wakes although a failover of the index has lost its due time", async () => {
  await using cluster = await RedisCluster.start(2);
  const indexNode = slotOf(keys.index[0]!) < 8_192 ? 0 : 1;
  const replica = await cluster.addReplica(indexNode);
  await using saver = await openSaver(cluster);
  const held = await claimOnNode(cluster, saver, 1 - indexNode);
  await pauseRun(saver, held, { dueMs });
  expect(await wakeRuns(saver, { nowMs: 0 })).toEqual([]);
  await sendCommand(cluster.nodes[indexNode]!, "DEL", `${prefix}:{index}:due`, `${prefix}:{index}:hints`);
  await cluster.waitForReplication(indexNode, replica);
  expect(await wakeRuns(saver)).toEqual([]);
  await sendCommand(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await until(async () => (await wakeRuns(saver)).includes(held.runId), { what: "the wake-up" });
});

test.concurrent("P7: detects a frozen node while another responds, and fails over to its replica", async () => {
  await using cluster = await RedisCluster.start(2, { "cluster-node-timeout": "30000" });
  const replica = await cluster.addReplica(0);
  let timeouts = 0;
  await using saver = await openSaver(cluster, { logger: timeoutLogger(() => timeouts++) });
  const [frozen, healthy] = [await claimOnNode(cluster, saver, 0), await claimOnNode(cluster, saver, 1)];
  await cluster.waitForReplication(0, replica);
  const before = await connectionsTo(cluster.nodes[1]!);
  const ports = { ...systemPorts, logger: timeoutLogger(() => timeouts++) };
  const discovery = new ClusterDiscovery({ url: cluster.nodes[0]!.url, timeoutMs: 5_000, ports });
  await discovery.refresh();
  using _ = await freeze(cluster.nodes[0]!);
  // Each node is queried first once. Discovery must not wait for the frozen one to time out.
  for (const _node of cluster.nodes) await discovery.refresh();
  expect(timeouts).toBe(0);
  let isSettled = false;
  const waiting = commitStep(saver, frozen).finally(() => {
    isSettled = true;
  });
  await renewUntil(saver, healthy, "a second connection to time out", () => timeouts >= 2);
  await sendCommand(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await renewUntil(saver, healthy, "the commit to the frozen node", () => isSettled);
  await waiting;
  expect((await saver.head(frozen.threadId))?.seq).toBe(1);
  // The healthy node keeps its connections, since reconnecting through the frozen one could delay lease renewals.
  expect(await connectionsTo(cluster.nodes[1]!)).toEqual(expect.arrayContaining(before));
});

test.concurrent("P7: follows a thread's migration to a node without slots, even while that node is frozen", async () => {
  await using cluster = await RedisCluster.start(1, {
    "cluster-node-timeout": "30000",
    "cluster-allow-replica-migration": "no",
  });
  const [source, target] = [cluster.nodes[0]!, await cluster.addMaster()];
  let timeouts = 0;
  await using saver = await openSaver(cluster, { logger: timeoutLogger(() => timeouts++) });
  const [staying, moving] = [
    await admitAndClaim(saver, { threadId: "staying" }),
    await admitAndClaim(saver, { threadId: "moving" }),
  ];
  const names = keys.thread(moving.threadId);
  const slot = String(slotOf(names[0]!));
  const moveKeys = async (from: RedisServer, to: RedisServer) => {
    await sendCommand(to, "CLUSTER", "SETSLOT", slot, "IMPORTING", await idOf(from));
    await sendCommand(from, "CLUSTER", "SETSLOT", slot, "MIGRATING", await idOf(to));
    await sendCommand(from, "MIGRATE", "127.0.0.1", String(to.port), "", "0", "5000", "KEYS", ...names);
  };
  await moveKeys(source, target);
  await commitStep(saver, moving);
  let waiting: Promise<unknown>;
  {
    using _ = await freeze(target);
    const before = timeouts;
    waiting = commitStep(saver, moving);
    await renewUntil(saver, staying, "the target to time out", () => timeouts > before);
  }
  await waiting;
  for (const node of [target, source]) await sendCommand(node, "CLUSTER", "SETSLOT", slot, "NODE", await idOf(target));
  await commitStep(saver, moving);
  const isRoutedDirectly = async () => {
    await sendCommand(source, "CONFIG", "RESETSTAT");
    expect((await saver.head(moving.threadId))?.seq).toBe(3);
    return !String(await sendCommand(source, "INFO", "errorstats")).includes("MOVED");
  };
  await until(isRoutedDirectly, { what: "calls to reach the new owner without a redirect" });
  await moveKeys(target, source);
  for (const node of [source, target]) await sendCommand(node, "CLUSTER", "SETSLOT", slot, "NODE", await idOf(source));
  await commitStep(saver, moving);
  const isDisconnected = async () => !String(await sendCommand(target, "CLIENT", "LIST")).includes("name=agentmatic");
  await until(isDisconnected, { what: "the connections to the empty node to close" });
});

test.concurrent("P7: fails over to the replica when the only master, which is also the seed node, dies", async () => {
  await using cluster = await RedisCluster.start(1);
  const clock = new VirtualClock();
  await using saver = await openSaver(cluster, { clock });
  // The replica joins after the saver has discovered the cluster.
  const replica = await cluster.addReplica(0);
  await cluster.waitForReplication(0, replica);
  const held = await admitAndClaim(saver);
  await cluster.waitUntilAdvertised(replica);
  await sendCommand(replica, "CONFIG", "RESETSTAT");
  const isKnown = async () => {
    await clock.advance(60_000);
    await saver.head(held.threadId);
    return String(await sendCommand(replica, "INFO", "commandstats")).includes("cmdstat_cluster|slots");
  };
  await until(isKnown, { what: "the saver to discover the replica" });
  await cluster.waitForReplication(0, replica);
  await cluster.nodes[0]!.kill();
  await sendCommand(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await commitStep(saver, held);
  expect((await saver.get(held.threadId, ""))?.checkpoint.seq).toBe(1);
});

test.concurrent("P7: does not write to a different cluster at a node's address, and keeps using the other nodes", async () => {
  await using cluster = await RedisCluster.start(2, { "cluster-require-full-coverage": "no" });
  const warnings: unknown[] = [];
  await using saver = await openSaver(cluster, {
    logger: { log: (_level, _message, fields) => void warnings.push(fields) },
  });
  const home = cluster.nodeOf(slotOf(keys.meta[0]!));
  const [reachable, lost] = [await claimOnNode(cluster, saver, home), await claimOnNode(cluster, saver, 1 - home)];
  const foreignNode = cluster.nodes[1 - home]!;
  await resetAsNewCluster(foreignNode, "HARD");
  for (const node of cluster.nodes) await sendCommand(node, "CLIENT", "KILL", "TYPE", "normal");
  await expectUnwritten(foreignNode, saver, lost);
  await commitStep(saver, reachable);
  await saver.setup();
  expect(warnings).toContainEqual(expect.objectContaining({ needed: expect.any(String) }));
});

test.concurrent("P7: does not write to a different cluster at the seed address over existing connections", async () => {
  await using cluster = await RedisCluster.start(1);
  const clock = new VirtualClock();
  await using saver = await openSaver(cluster, { clock });
  const held = await admitAndClaim(saver);
  await resetAsNewCluster(cluster.nodes[0]!, "HARD");
  await clock.advance(60_000);
  await expectUnwritten(cluster.nodes[0]!, saver, held);
});

test.concurrent("P7: does not write to a different cluster formed by a replica that kept its node ID", async () => {
  await using cluster = await RedisCluster.start(1);
  const replica = await cluster.addReplica(0);
  await cluster.waitForReplication(0, replica);
  await sendCommand(cluster.nodes[0]!, "SET", "written", "");
  await cluster.waitUntilAdvertised(replica);
  await using saver = await openSaver(cluster);
  const held = await admitAndClaim(saver);
  await cluster.nodes[0]!.kill();
  await resetAsNewCluster(replica, "SOFT");
  await expectUnwritten(replica, saver, held);
});

test.concurrent("P7: recognizes the cluster by its store ID after all node IDs change", async () => {
  await using cluster = await RedisCluster.start(1);
  await using saver = await openSaver(cluster);
  const held = await admitAndClaim(saver);
  const node = cluster.nodes[0]!;
  const [id, [, folder]] = [await idOf(node), (await sendCommand(node, "CONFIG", "GET", "dir")) as string[]];
  await sendCommand(node, "CLUSTER", "SAVECONFIG");
  await node.kill();
  const file = join(folder!, "nodes.conf");
  await writeFile(file, (await readFile(file, "utf8")).replace(id, "a".repeat(40)));
  await node.start();
  await cluster.waitUntilReady();
  expect(await idOf(node)).not.toBe(id);
  await commitStep(saver, held);
});

test.concurrent("P21: checks every master's settings, and reports a wrong password as Unauthenticated", async () => {
  await using cluster = await RedisCluster.start(2);
  const { url } = cluster.nodes[0]!;
  await using saver = new RedisSaver({ url, cluster: true });
  for (const node of cluster.nodes) {
    await sendCommand(node, "CONFIG", "SET", "appendfsync", "no");
    const weak = { code: "FailedPrecondition", details: { setting: "appendfsync" } };
    for (let time = 0; time < 5; time++) await expect(saver.setup()).rejects.toMatchObject(weak);
    await sendCommand(node, "CONFIG", "SET", "appendfsync", "always");
  }
  await saver.setup();
  await using wrong = new RedisSaver({ url: url.replace("//", "//nobody:wrong@"), cluster: true });
  await expect(wrong.setup()).rejects.toMatchObject({ code: "Unauthenticated" });
});

test.concurrent("rejects a standalone server in cluster mode", async () => {
  await using saver = new RedisSaver({ url: await sharedRedis(), cluster: true });
  const expectedError = { code: "FailedPrecondition", message: expect.stringContaining("cluster") };
  await expect(saver.setup()).rejects.toMatchObject(expectedError);
});

test.concurrent("uses TLS for discovered nodes with a rediss: URL", async () => {
  const port = await freePort();
  await using _ = await RedisCluster.start(1, {
    "tls-port": String(port),
    "tls-cluster": "yes",
    "tls-auth-clients": "no",
    "tls-cert-file": certificate.worker.cert,
    "tls-key-file": certificate.worker.key,
    "tls-ca-cert-file": certificate.authority,
  });
  const module = pathToFileURL(join(import.meta.dirname, "../../../../adapters/redis/mod.ts"));
  const program = `import { RedisSaver } from "${module}";
    const saver = new RedisSaver({ url: "rediss://127.0.0.1:${port}", cluster: true });
    await saver.setup();
    console.log(await saver.beat("member"));
    await saver.close();`;
  // Node reads NODE_EXTRA_CA_CERTS only at startup, so this needs a new process.
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: certificate.authority };
  const options = { env, encoding: "utf8", timeout: 20_000 } as const;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], options);
  expect(stdout).toBe("1\n");
});

/** Turns the node into a separate cluster that has a store with the same prefix. */
async function resetAsNewCluster(node: RedisServer, how: "HARD" | "SOFT"): Promise<void> {
  // CLUSTER RESET clears a replica's data, but fails on a master that has any.
  if (String(await sendCommand(node, "ROLE")).startsWith("master")) await sendCommand(node, "FLUSHALL");
  await sendCommand(node, "CLUSTER", "RESET", how);
  await sendCommand(node, "CLUSTER", "ADDSLOTSRANGE", "0", "16383");
  const isUp = async () => String(await sendCommand(node, "CLUSTER", "INFO")).includes("cluster_state:ok");
  await until(isUp, { what: "the new cluster", everyMs: 50 });
  await (await openSaver({ nodes: [node] })).close();
  await sendCommand(node, "CONFIG", "RESETSTAT");
}

async function expectUnwritten(foreignNode: RedisServer, saver: RedisSaver, held: HeldClaim): Promise<void> {
  expect(await saver.commit([nextCommit(held)])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  const calls = String(await sendCommand(foreignNode, "INFO", "commandstats"));
  expect([calls.includes("cmdstat_cluster|slots"), calls.includes("cmdstat_eval")]).toEqual([true, false]);
}

/** Only the warning about an unresponsive node has a `port` field. */
function timeoutLogger(count: () => void): Logger {
  return { log: (_level, _message, fields) => void (fields?.port !== undefined && count()) };
}

async function openSaver({ nodes }: Pick<RedisCluster, "nodes">, ports: Partial<Ports> = {}): Promise<RedisSaver> {
  const connection = { url: nodes[0]!.url, cluster: true, prefix };
  const saver = new RedisSaver({
    ...connection,
    durability: "none",
    timeoutMs: 500,
    ports: { ...systemPorts, ...ports },
  });
  await saver.setup();
  return saver;
}

function claimOnNode(cluster: RedisCluster, saver: RedisSaver, node: number): Promise<HeldClaim> {
  const threadIds = Array.from({ length: 100 }, () => freshId("thread"));
  return admitAndClaim(saver, {
    threadId: threadIds.find((id) => cluster.nodeOf(slotOf(keys.thread(id)[0]!)) === node)!,
  });
}

function renewUntil(saver: RedisSaver, { fence, runId }: HeldClaim, what: string, condition: () => boolean) {
  const renewed = async () => {
    expect(await saver.renew([{ fence, runId }])).toMatchObject([{ ok: true }]);
    return condition();
  };
  return until(renewed, { what, timeoutMs: 20_000 });
}

async function freeze(node: RedisServer): Promise<Disposable> {
  const pid = Number(/process_id:(\d+)/.exec(String(await sendCommand(node, "INFO", "server")))![1]);
  process.kill(pid, "SIGSTOP");
  return { [Symbol.dispose]: () => void process.kill(pid, "SIGCONT") };
}

async function idOf(node: RedisServer): Promise<string> {
  return String(await sendCommand(node, "CLUSTER", "MYID"));
}

/** Returns the IDs of the connections that savers have sent scripts on. */
async function connectionsTo(node: RedisServer): Promise<string[]> {
  const ids =
    String(await sendCommand(node, "CLIENT", "LIST")).match(/^id=\d+(?=.* name=agentmatic .* cmd=eval)/gm) ?? [];
  expect(ids).not.toEqual([]);
  return ids;
}
