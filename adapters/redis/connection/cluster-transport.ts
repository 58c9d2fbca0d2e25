/**
 * Routes each call to the Redis Cluster node that owns its key, and follows redirects. Unlike with node-redis's cluster
 * client, each node's connections are independent, so losing one node does not affect calls to the others.
 * In version 6.3.1, that client also hung on `ASK` targets, failed during some slot moves, leaked connections and reported bad
 * passwords as outages.
 */

import type { NotificationChannel } from "../../../src/storage/checkpoint/thread-notifier.ts";
import { ClusterDiscovery } from "./cluster-discovery.ts";
import { type ClusterNode, readSlots, redirectOf, sharesMostNodes, slotOf } from "./cluster-slots.ts";
import type { RedisConnectionOptions } from "./connection.ts";
import { closedError, connectionError } from "./errors.ts";
import { notificationChannel } from "./notification-channel.ts";
import { TcpTransport } from "./tcp-transport.ts";
import {
  type IdentityCheck,
  type Reply,
  ReplyError,
  type ScriptCall,
  type TrafficClass,
  type Transport,
} from "./transport-interface.ts";

/** A call that has been redirected through this many nodes fails as a transient error. */
const maxHops = 5;
/**
 * Connections idle for this long are reopened and verified again, because a node can join another cluster without
 * dropping them.
 */
const idleTimeoutMs = 10_000;

interface Server {
  readonly transport: TcpTransport;
  usedMs: number;
}

export class ClusterTransport implements Transport {
  readonly name = "Redis";
  readonly isOneServer = false;
  readonly #options: RedisConnectionOptions;
  readonly #discovery: ClusterDiscovery;
  readonly #servers: Map<string, Server> = new Map();
  #closed = false;

  constructor(options: RedisConnectionOptions) {
    this.#options = options;
    this.#discovery = new ClusterDiscovery(options);
  }

  async script(call: ScriptCall, trafficClass: TrafficClass): Promise<Reply> {
    if (this.#discovery.isRefreshDue) void this.#refreshSlots();
    const slot = slotOf(call.keys[0] ?? "");
    let node = this.#discovery.map?.owners[slot] ?? (await this.#discovery.refresh()).owners[slot];
    let asking = false;
    for (let hops = 0; node && hops < maxHops; hops++) {
      try {
        return await this.#serverOf(node).script(call, trafficClass, asking);
      } catch (thrown) {
        const redirect = redirectOf(thrown, node);
        if (!redirect) {
          // The slot may have moved to another node, so refresh the slot map before the client retries.
          if (!(thrown instanceof ReplyError && thrown.prefix === "NOSCRIPT")) await this.#refreshSlots(node);
          throw thrown;
        }
        ({ node, asking } = redirect);
        if (!asking) void this.#refreshSlots();
      }
    }
    throw connectionError(node ? "TOO_MANY_REDIRECTS" : "SLOT_NOT_SERVED");
  }

  async command(args: readonly string[], target?: "any"): Promise<readonly Reply[]> {
    const { masters } = this.#discovery.fresh ?? (await this.#discovery.refresh());
    const nodes = target ? masters.slice(0, 1) : masters;
    const answers = await Promise.allSettled(nodes.map((node) => this.#serverOf(node).command(args)));
    if (answers.every((answer) => answer.status === "rejected")) throw answers[0]!.reason;
    return answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : [null]));
  }

  setIdentityCheck(check: IdentityCheck): void {
    this.#discovery.identityCheck ??= check;
  }

  notificationChannel(name: string): NotificationChannel {
    return notificationChannel(this, name, this.#options);
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#discovery.close();
    await Promise.all([...this.#servers.values()].map(({ transport }) => transport.close()));
  }

  /** Refreshes the slot map, keeping the old one if no node responds. Never rejects. */
  async #refreshSlots(failed?: ClusterNode): Promise<void> {
    const map = await this.#discovery.refresh(failed).catch(() => undefined);
    for (const name of this.#servers.keys()) if (map && !map.nodes.has(name)) this.#retire(name);
  }

  #retire(name: string): void {
    const { transport } = this.#servers.get(name)!;
    if (!transport.isIdle) return;
    this.#servers.delete(name);
    void transport.close();
  }

  #serverOf(node: ClusterNode): TcpTransport {
    if (this.#closed) throw closedError();
    const nowMs = this.#options.ports.clock.monotonicMs();
    if (nowMs - (this.#servers.get(node.name)?.usedMs ?? nowMs) > idleTimeoutMs) this.#retire(node.name);
    const server = this.#servers.get(node.name) ?? { transport: this.#transportTo(node), usedMs: nowMs };
    server.usedMs = nowMs;
    this.#servers.set(node.name, server);
    return server.transport;
  }

  #transportTo(address: ClusterNode): TcpTransport {
    const handshake: RedisConnectionOptions["handshake"] = async (sendCommand) => {
      // A standalone server rejects this command. That is not a configuration error, because the address came from
      // discovery.
      const reported = readSlots(await sendCommand(["CLUSTER", "SLOTS"]).catch(() => []), address);
      if (!sharesMostNodes(this.#discovery.map!, reported)) throw connectionError("ANOTHER_CLUSTER");
      // Only the node that holds the store ID is checked for it, so the other nodes stay usable while that one is down.
      const { identityCheck: check } = this.#discovery;
      if (!check || reported.owners[slotOf(check.key)]?.name !== address.name) return;
      await sendCommand(["HGET", check.key, check.field]).then(check.verify, (thrown: unknown) => {
        // A redirect only means that the slot is being migrated.
        if (!redirectOf(thrown, address)) throw thrown;
      });
    };
    return new TcpTransport({ ...this.#options, address, handshake });
  }
}
