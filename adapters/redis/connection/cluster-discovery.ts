/** Fetches the Redis Cluster slot map from any reachable node, and rejects maps that belong to a different cluster. */
import { sleep } from "../../../src/ports.ts";
import {
  type ClusterNode,
  nodeAt,
  readSlots,
  type SlotMap,
  sharedNodeFraction,
  sharesMostNodes,
  slotOf,
} from "./cluster-slots.ts";
import { addressOf, RedisConnection, type RedisConnectionOptions } from "./connection.ts";
import { closedError, connectionError } from "./errors.ts";
import type { IdentityCheck } from "./transport-interface.ts";

/** The minimum time between refreshes, however many calls fail. */
const minRefreshIntervalMs = 100;
/** The delay before also querying the next node, because a frozen node takes seconds to time out. */
const staggerMs = 200;
/** The map is refreshed at this age even without failures, so that new replicas are known before a failover. */
const maxMapAgeMs = 30_000;

export class ClusterDiscovery {
  /** The latest slot map, or undefined until the seed node has responded. */
  map: SlotMap | undefined;
  identityCheck: IdentityCheck | undefined;
  readonly #options: RedisConnectionOptions;
  readonly #seed: ClusterNode;
  readonly #closing: AbortController = new AbortController();
  #refreshing: Promise<SlotMap> | undefined;
  #refreshedMs = Number.NEGATIVE_INFINITY;
  #refreshCount = 0;

  constructor(options: RedisConnectionOptions) {
    this.#options = options;
    this.#seed = nodeAt(addressOf(options.url));
  }

  get isRefreshDue(): boolean {
    return !this.#refreshing && this.#options.ports.clock.monotonicMs() - this.#refreshedMs > maxMapAgeMs;
  }

  /** The slot map, if it is too recent to be refreshed without waiting. */
  get fresh(): SlotMap | undefined {
    return this.#options.ports.clock.monotonicMs() - this.#refreshedMs < minRefreshIntervalMs ? this.map : undefined;
  }

  /**
   * Refreshes the map; concurrent callers share one refresh. `failed` is queried last. If all nodes fail, throws the
   * first one's error.
   */
  refresh(failed?: ClusterNode): Promise<SlotMap> {
    this.#refreshing ??= this.#fetchMap(failed).finally(() => {
      this.#refreshing = undefined;
      this.#refreshedMs = this.#options.ports.clock.monotonicMs();
    });
    return this.#refreshing;
  }

  close(): void {
    this.#closing.abort(closedError());
  }

  async #fetchMap(failed: ClusterNode | undefined): Promise<SlotMap> {
    const { clock, timers } = this.#options.ports;
    const restMs = this.#refreshedMs + minRefreshIntervalMs - clock.monotonicMs();
    if (restMs > 0) await sleep(timers, restMs, this.#closing.signal);
    this.#closing.signal.throwIfAborted();
    const known = [...(this.map?.nodes.values() ?? [])].filter(({ name }) => name !== failed?.name);
    // Rotate the starting node, because a partitioned node keeps reporting a stale map.
    const first = this.#refreshCount++ % Math.max(known.length, 1);
    const nodes = [...known.slice(first), ...known.slice(0, first)];
    const last = failed && failed.name !== this.#seed.name ? [failed] : [];
    if (!nodes.some(({ name }) => name === this.#seed.name)) nodes.push(this.#seed);
    this.map = await this.#firstOf([...nodes, ...last]);
    return this.map;
  }

  async #firstOf(nodes: readonly ClusterNode[]): Promise<SlotMap> {
    const { timers } = this.#options.ports;
    const done = new AbortController();
    const end = () => done.abort(this.#closing.signal.reason);
    this.#closing.signal.addEventListener("abort", end);
    const connections: RedisConnection[] = [];
    done.signal.addEventListener("abort", () => {
      for (const connection of connections) connection.end();
    });
    const send: SendCommand = (address, ...args) => {
      done.signal.throwIfAborted();
      const connection = new RedisConnection({ ...this.#options, address });
      connections.push(connection);
      return connection.send(args);
    };
    try {
      const answers: Promise<SlotMap>[] = [];
      for (const node of nodes) {
        const answer = this.#mapOf(node, send);
        answers.push(answer);
        const next = Promise.withResolvers<undefined>();
        const cancel = timers.after(staggerMs, () => next.resolve(undefined));
        answer.catch(() => next.resolve(undefined));
        const map = await Promise.any([...answers, next.promise]).finally(cancel);
        if (map) return map;
      }
      return await Promise.any(answers).catch(({ errors }: AggregateError) => Promise.reject(errors[0]));
    } finally {
      this.#closing.signal.removeEventListener("abort", end);
      end();
    }
  }

  /** Fetches a node's slot map and verifies it, since the address may now belong to another cluster. */
  async #mapOf(node: ClusterNode, send: SendCommand): Promise<SlotMap> {
    const map = readSlots(await send(node, "CLUSTER", "SLOTS"), node);
    if (!this.map || sharesMostNodes(this.map, map)) return map;
    // A restored copy has the same store ID. If no node ID matches, trust only the configured seed node.
    const isPlausible = sharedNodeFraction(this.map, map) > 0 || node.name === this.#seed.name;
    if (isPlausible && (await this.#hasStore(map, send))) return map;
    throw connectionError("ANOTHER_CLUSTER");
  }

  /** Recognizes the cluster by its store ID, for when most nodes were replaced while this process was idle. */
  async #hasStore({ owners }: SlotMap, send: SendCommand): Promise<boolean> {
    if (!this.identityCheck) return true;
    const { key, field, value } = this.identityCheck;
    const owner = owners[slotOf(key)];
    return owner !== undefined && (await send(owner, "HGET", key, field)) === value;
  }
}

type SendCommand = (node: ClusterNode, ...args: string[]) => ReturnType<RedisConnection["send"]>;
