// P7 and P21 on clusters whose nodes are lost, replaced or added. All at once: most of it is waiting for clusters to form.
import { execFile } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import process from "node:process";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { makeKeys } from "../../adapters/redis/keys.ts";
import { RedisSaver } from "../../adapters/redis/mod.ts";
import { slotOf } from "../../adapters/redis/slots.ts";
import { type Logger, type Ports, systemPorts } from "../../src/ports.ts";
import { VirtualClock } from "../../src/testing/clock.ts";
import { committed, freshId, type Holding, held, nextCommit } from "../../src/testing/fixture.ts";
import { freePort } from "../support/ports.ts";
import { type RedisServer, sharedRedis } from "../support/redis.ts";
import { ask, RedisCluster } from "../support/redis-cluster.ts";
import { certificate } from "../support/tls.ts";
import { until } from "../support/wait.ts";

const prefix = "nodes";
const keys = makeKeys(prefix);

test.concurrent("keys have the slots that the server gives them", async () => {
  await using cluster = await RedisCluster.start(1);
  const threads = ["a", "thread-1", "ä€😀", "{x}", "}{", "%7D"];
  for (const key of [...threads.flatMap((threadId) => keys.thread(threadId)), ...keys.index, ...keys.meta]) {
    expect(slotOf(key), key).toBe(await ask(cluster.nodes[0]!, "CLUSTER", "KEYSLOT", key));
  }
});

test.concurrent("P7: a frozen node is found silent while another answers, and its threads go on at its replica", async () => {
  await using cluster = await RedisCluster.start(2, { "cluster-node-timeout": "30000" });
  const replica = await cluster.follower(0);
  let silences = 0;
  await using saver = await saverOn(cluster, { logger: onSilence(() => silences++) });
  const [frozen, well] = [await heldOn(cluster, saver, 0), await heldOn(cluster, saver, 1)];
  await cluster.caughtUp(0, replica);
  const before = await connectionsTo(cluster.nodes[1]!);
  using _ = await freeze(cluster.nodes[0]!);
  let isOver = false;
  const waiting = committed(saver, frozen).finally(() => {
    isOver = true;
  });
  await renewingUntil(saver, well, "silence on a new connection too", () => silences >= 2);
  await ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await renewingUntil(saver, well, "the commit to the frozen node", () => isOver);
  await waiting;
  expect((await saver.head(frozen.threadId))?.seq).toBe(1);
  // Its leases must not wait for new connections, which may be tried by way of the frozen one.
  expect(await connectionsTo(cluster.nodes[1]!)).toEqual(expect.arrayContaining(before));
});

test.concurrent("P7: a thread is followed to a node that has no slots yet, also while that is frozen", async () => {
  await using cluster = await RedisCluster.start(1, { "cluster-node-timeout": "30000" });
  const [source, target] = [cluster.nodes[0]!, await cluster.newcomer()];
  let silences = 0;
  await using saver = await saverOn(cluster, { logger: onSilence(() => silences++) });
  const [staying, moving] = [await held(saver, { threadId: "staying" }), await held(saver, { threadId: "moving" })];
  const names = keys.thread(moving.threadId);
  const slot = String(slotOf(names[0]!));
  await ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", await idOf(source));
  await ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", await idOf(target));
  await ask(source, "MIGRATE", "127.0.0.1", String(target.port), "", "0", "5000", "KEYS", ...names);
  await committed(saver, moving);
  let waiting: Promise<unknown>;
  {
    using _ = await freeze(target);
    const before = silences;
    waiting = committed(saver, moving);
    await renewingUntil(saver, staying, "silence of the target", () => silences > before);
  }
  await waiting;
  for (const node of [target, source]) await ask(node, "CLUSTER", "SETSLOT", slot, "NODE", await idOf(target));
  await committed(saver, moving);
  await ask(source, "CONFIG", "RESETSTAT");
  expect((await saver.head(moving.threadId))?.seq).toBe(3);
  expect(await ask(source, "INFO", "errorstats")).not.toContain("MOVED");
});

test.concurrent("P7: where the only master is gone, and with it the node of the URL, its replica is asked", async () => {
  await using cluster = await RedisCluster.start(1);
  const clock = new VirtualClock();
  await using saver = await saverOn(cluster, { clock });
  // It comes when the saver knows the cluster already.
  const replica = await cluster.follower(0);
  await cluster.caughtUp(0, replica);
  const holding = await held(saver);
  await cluster.listed(replica);
  await ask(replica, "CONFIG", "RESETSTAT");
  const isKnown = async () => {
    await clock.advance(60_000);
    await saver.head(holding.threadId);
    return String(await ask(replica, "INFO", "commandstats")).includes("cmdstat_cluster|slots");
  };
  await until(isKnown, { what: "the saver to hear of the replica" });
  await cluster.caughtUp(0, replica);
  await cluster.nodes[0]!.kill();
  await ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await committed(saver, holding);
  expect((await saver.get(holding.threadId, ""))?.checkpoint.seq).toBe(1);
});

test.concurrent.for([
  ["the URL", 0],
  ["another node", 1],
] as const)("P7: another cluster at the address of %s is not taken for this one", async ([, index]) => {
  await using cluster = await RedisCluster.start(2, { "cluster-require-full-coverage": "no" });
  await using saver = await saverOn(cluster);
  const [lost, kept] = [await heldOn(cluster, saver, index), await heldOn(cluster, saver, 1 - index)];
  const stranger = cluster.nodes[index]!;
  await ask(stranger, "FLUSHALL");
  await ask(stranger, "CLUSTER", "RESET", "HARD");
  await ask(stranger, "CLUSTER", "ADDSLOTSRANGE", "0", "16383");
  await cluster.formed();
  // With a store of the same name.
  await (await saverOn({ nodes: [stranger] })).close();
  for (const node of cluster.nodes) await ask(node, "CLIENT", "KILL", "TYPE", "normal");
  await ask(stranger, "CONFIG", "RESETSTAT");
  expect(await saver.commit([nextCommit(lost)])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  await committed(saver, kept);
  const calls = String(await ask(stranger, "INFO", "all"));
  expect([calls.includes("cmdstat_cluster|slots"), calls.includes("cmdstat_eval")]).toEqual([true, false]);
});

test.concurrent("P7: where all nodes were replaced, those at the URL are known by the store that they have", async () => {
  await using cluster = await RedisCluster.start(1);
  await using saver = await saverOn(cluster);
  const holding = await held(saver);
  const node = cluster.nodes[0]!;
  const [id, [, folder]] = [await idOf(node), (await ask(node, "CONFIG", "GET", "dir")) as string[]];
  await ask(node, "CLUSTER", "SAVECONFIG");
  await node.kill();
  const file = join(folder!, "nodes.conf");
  await writeFile(file, (await readFile(file, "utf8")).replace(id, "a".repeat(40)));
  await node.start();
  await cluster.formed();
  expect(await idOf(node)).not.toBe(id);
  await committed(saver, holding);
});

test.concurrent("P21: the settings of every master are looked at, and a wrong password is no outage", async () => {
  await using cluster = await RedisCluster.start(2);
  const { url } = cluster.nodes[0]!;
  await using saver = new RedisSaver({ url, cluster: true });
  for (const node of cluster.nodes) {
    await ask(node, "CONFIG", "SET", "appendfsync", "no");
    const weak = { code: "FailedPrecondition", details: { setting: "appendfsync" } };
    for (let time = 0; time < 5; time++) await expect(saver.setup()).rejects.toMatchObject(weak);
    await ask(node, "CONFIG", "SET", "appendfsync", "always");
  }
  await saver.setup();
  await using wrong = new RedisSaver({ url: url.replace("//", "//nobody:wrong@"), cluster: true });
  await expect(wrong.setup()).rejects.toMatchObject({ code: "Unauthenticated" });
});

test.concurrent("a single server, taken for a cluster, is an error that says so", async () => {
  await using saver = new RedisSaver({ url: await sharedRedis(), cluster: true });
  const said = { code: "FailedPrecondition", message: expect.stringContaining("option cluster") };
  await expect(saver.setup()).rejects.toMatchObject(said);
});

test.concurrent("with rediss: the nodes that a cluster names are spoken to over TLS too", async () => {
  const port = await freePort();
  await using _ = await RedisCluster.start(1, {
    "tls-port": String(port),
    "tls-cluster": "yes",
    "tls-auth-clients": "no",
    "tls-cert-file": certificate.worker.cert,
    "tls-key-file": certificate.worker.key,
    "tls-ca-cert-file": certificate.authority,
  });
  const module = pathToFileURL(join(import.meta.dirname, "..", "..", "adapters", "redis", "mod.ts"));
  const program = `import { RedisSaver } from "${module}";
    const saver = new RedisSaver({ url: "rediss://127.0.0.1:${port}", cluster: true });
    await saver.setup();
    console.log(await saver.beat("member"));
    await saver.close();`;
  // In a process of its own: whom Node trusts is said at its start.
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: certificate.authority };
  const options = { env, encoding: "utf8", timeout: 20_000 } as const;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], options);
  expect(stdout).toBe("1\n");
});

function onSilence(count: () => void): Logger {
  return { log: (_, text) => void (text.includes("is silent") && count()) };
}

async function saverOn({ nodes }: Pick<RedisCluster, "nodes">, ports: Partial<Ports> = {}): Promise<RedisSaver> {
  const place = { url: nodes[0]!.url, cluster: true, prefix };
  const saver = new RedisSaver({ ...place, durability: "none", timeoutMs: 500, ports: { ...systemPorts, ...ports } });
  await saver.setup();
  return saver;
}

function heldOn(cluster: RedisCluster, saver: RedisSaver, node: number): Promise<Holding> {
  const threadIds = Array.from({ length: 100 }, () => freshId("thread"));
  return held(saver, { threadId: threadIds.find((id) => cluster.nodeOf(slotOf(keys.thread(id)[0]!)) === node)! });
}

function renewingUntil(saver: RedisSaver, { fence, runId }: Holding, what: string, condition: () => boolean) {
  const renewed = async () => {
    expect(await saver.renew([{ fence, runId }])).toMatchObject([{ ok: true }]);
    return condition();
  };
  return until(renewed, { what, timeoutMs: 20_000 });
}

async function freeze(node: RedisServer): Promise<Disposable> {
  const pid = Number(/process_id:(\d+)/.exec(String(await ask(node, "INFO", "server")))![1]);
  process.kill(pid, "SIGSTOP");
  return { [Symbol.dispose]: () => void process.kill(pid, "SIGCONT") };
}

async function idOf(node: RedisServer): Promise<string> {
  return String(await ask(node, "CLUSTER", "MYID"));
}

/** Ids of those that savers have sent scripts on. */
async function connectionsTo(node: RedisServer): Promise<string[]> {
  const ids = String(await ask(node, "CLIENT", "LIST")).match(/^id=\d+(?=.* name=agentmatic .* cmd=eval)/gm) ?? [];
  expect(ids).not.toEqual([]);
  return ids;
}
