// P7 and P21 on a cluster of which one node is lost, and on one that speaks TLS. All at once: most of it is waiting for clusters to form.
import { execFile } from "node:child_process";
import { join } from "node:path";
import process from "node:process";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { slotOf } from "../../adapters/redis/cluster.ts";
import { makeKeys } from "../../adapters/redis/keys.ts";
import { RedisSaver } from "../../adapters/redis/mod.ts";
import { type Logger, systemPorts } from "../../src/ports.ts";
import { committed, freshId, type Holding, held, nextCommit } from "../../src/testing/fixture.ts";
import { freePort } from "../support/ports.ts";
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
  const replica = await cluster.follower(1);
  let silences = 0;
  await using saver = await saverOn(cluster, { log: (_, text) => void (text.includes("is silent") && silences++) });
  const [well, frozen] = [await heldOn(cluster, saver, 0), await heldOn(cluster, saver, 1)];
  await cluster.caughtUp(1, replica);
  const pid = Number(/process_id:(\d+)/.exec(String(await ask(cluster.nodes[1]!, "INFO", "server")))![1]);
  await using stack = new AsyncDisposableStack();
  process.kill(pid, "SIGSTOP");
  stack.defer(() => void process.kill(pid, "SIGCONT"));
  let isOver = false;
  const waiting = committed(saver, frozen).finally(() => {
    isOver = true;
  });
  const renewingUntil = (what: string, condition: () => boolean) => {
    const renewed = async () => {
      expect(await saver.renew([{ fence: well.fence, runId: well.runId }])).toMatchObject([{ ok: true }]);
      return condition();
    };
    return until(renewed, { what });
  };
  await renewingUntil("silence on a new connection too", () => silences >= 2);
  await ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  await renewingUntil("the commit to the frozen node", () => isOver);
  await waiting;
  expect((await saver.head(frozen.threadId))?.seq).toBe(1);
});

test.concurrent("P7: where the node of the URL is gone, the others that it has named are asked", async () => {
  await using cluster = await RedisCluster.start(2);
  const replica = await cluster.follower(0);
  await using saver = await saverOn(cluster);
  const all = [await heldOn(cluster, saver, 0), await heldOn(cluster, saver, 1)];
  await cluster.caughtUp(0, replica);
  await cluster.nodes[0]!.kill();
  await ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER");
  for (const holding of all) {
    await committed(saver, holding);
    expect((await saver.get(holding.threadId, ""))?.checkpoint.seq).toBe(1);
  }
});

test.concurrent("P7: another cluster at the address of a node that was known is not taken for this one", async () => {
  await using cluster = await RedisCluster.start(2);
  await using saver = await saverOn(cluster);
  const holding = await heldOn(cluster, saver, 0);
  await cluster.nodes[0]!.kill();
  const stranger = cluster.nodes[1]!;
  await ask(stranger, "FLUSHALL");
  await ask(stranger, "CLUSTER", "RESET", "HARD");
  await ask(stranger, "CLUSTER", "ADDSLOTSRANGE", "0", "16383");
  await ask(stranger, "CONFIG", "RESETSTAT");
  expect(await saver.commit([nextCommit(holding)])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  const calls = String(await ask(stranger, "INFO", "all"));
  expect([calls.includes("cmdstat_cluster|slots"), calls.includes("cmdstat_eval")]).toEqual([true, false]);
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

async function saverOn({ nodes }: RedisCluster, logger: Logger = systemPorts.logger): Promise<RedisSaver> {
  const place = { url: nodes[0]!.url, cluster: true, prefix };
  const saver = new RedisSaver({ ...place, durability: "none", timeoutMs: 500, ports: { ...systemPorts, logger } });
  await saver.setup();
  return saver;
}

function heldOn(cluster: RedisCluster, saver: RedisSaver, node: number): Promise<Holding> {
  const threadIds = Array.from({ length: 100 }, () => freshId("thread"));
  return held(saver, { threadId: threadIds.find((id) => cluster.nodeOf(slotOf(keys.thread(id)[0]!)) === node)! });
}
