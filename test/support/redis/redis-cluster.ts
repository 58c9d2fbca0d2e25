// Runs a temporary Redis Cluster with the hash slots split evenly between its nodes.
import { freePort } from "../free-port.ts";
import { type RedisServer, type RedisSettings, startRedis } from "../redis.ts";
import { until } from "../wait.ts";
import { createRedisClient } from "./redis-client.ts";

const slots = 16_384;

export class RedisCluster implements AsyncDisposable {
  /** The nodes that own slots come first. */
  readonly nodes: RedisServer[] = [];
  readonly #slotsPerNode: number;
  readonly #settings: RedisSettings;

  private constructor(size: number, settings: RedisSettings) {
    this.#slotsPerNode = slots / size;
    this.#settings = settings;
  }

  static async start(size: 1 | 2, settings: RedisSettings = {}): Promise<RedisCluster> {
    const cluster = new RedisCluster(size, settings);
    for (let first = 0; first < slots; first += cluster.#slotsPerNode) {
      await sendCommand(
        await cluster.#add(),
        "CLUSTER",
        "ADDSLOTSRANGE",
        String(first),
        String(first + cluster.#slotsPerNode - 1),
      );
    }
    await cluster.waitUntilReady();
    return cluster;
  }

  async waitUntilReady(): Promise<void> {
    for (const node of this.nodes) await waitForReply(node, ["CLUSTER", "INFO"], "cluster_state:ok");
  }

  /** Adds a master without slots. */
  async addMaster(): Promise<RedisServer> {
    const added = await this.#add();
    const id = String(await sendCommand(added, "CLUSTER", "MYID"));
    for (const node of this.nodes) await waitForReply(node, ["CLUSTER", "NODES"], `${id} `);
    await this.waitUntilReady();
    return added;
  }

  /** Waits until the first node advertises the replica, which it does once the replica has data. */
  async waitUntilAdvertised(replica: RedisServer): Promise<void> {
    await waitForReply(this.nodes[0]!, ["CLUSTER", "SLOTS"], String(await sendCommand(replica, "CLUSTER", "MYID")));
  }

  /** Returns the index of the slot's original owner, ignoring failovers. */
  nodeOf(slot: number): number {
    return Math.floor(slot / this.#slotsPerNode);
  }

  /** Adds a replica of node `index` and waits until every node knows about it. */
  async addReplica(index: number): Promise<RedisServer> {
    const id = String(await sendCommand(this.nodes[index]!, "CLUSTER", "MYID"));
    const replica = await this.#add();
    await waitForReply(replica, ["CLUSTER", "NODES"], `${id} `);
    await sendCommand(replica, "CLUSTER", "REPLICATE", id);
    for (const node of this.nodes) await waitForReply(node, ["CLUSTER", "NODES"], `slave ${id}`);
    await waitForReply(replica, ["CLUSTER", "INFO"], "cluster_state:ok");
    return replica;
  }

  async waitForReplication(index: number, replica: RedisServer): Promise<void> {
    await waitForReply(replica, ["INFO", "replication"], "master_link_status:up");
    const offsetOf = async (node: RedisServer) =>
      Number(/master_repl_offset:(\d+)/.exec(String(await sendCommand(node, "INFO", "replication")))![1]);
    const written = await offsetOf(this.nodes[index]!);
    await until(async () => (await offsetOf(replica)) >= written, { what: "the replica to catch up" });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) await node[Symbol.asyncDispose]();
  }

  async #add(): Promise<RedisServer> {
    const bus = String(await freePort());
    const node = await startRedis({
      "cluster-enabled": "yes",
      "cluster-port": bus,
      "cluster-announce-ip": "127.0.0.1",
      "cluster-node-timeout": "5000",
      "repl-diskless-sync-delay": "0",
      ...this.#settings,
    });
    for (const other of this.nodes) await sendCommand(other, "CLUSTER", "MEET", "127.0.0.1", String(node.port), bus);
    this.nodes.push(node);
    return node;
  }
}

export async function sendCommand(node: RedisServer, ...args: string[]): Promise<unknown> {
  const client = createRedisClient(node.url);
  await client.connect();
  try {
    return await client.sendCommand(args);
  } finally {
    client.destroy();
  }
}

async function waitForReply(node: RedisServer, command: readonly string[], text: string): Promise<void> {
  const matches = async () => String(await sendCommand(node, ...command)).includes(text);
  await until(matches, { what: `${text} in ${command.join(" ")}`, everyMs: 50, timeoutMs: 20_000 });
}
