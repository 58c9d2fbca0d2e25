/**
 * A Redis Cluster: each call goes to the node that has its key, and follows where that sends it. Every node has connections
 * of its own, so that the loss of one costs the others nothing. Why not the client's own cluster: docs/decisions/0024.
 */
import { type ConnectionOptions, lost } from "./connection.ts";
import { Discovery } from "./discovery.ts";
import { closed } from "./failure.ts";
import { type Node, readSlots, redirectOf, shareNodes, slotOf } from "./slots.ts";
import { TcpTransport } from "./tcp.ts";
import { type Lane, type Mark, Refusal, type Reply, type ScriptCall, type Transport } from "./transport.ts";

/** Nodes that one call goes to, before its answer counts as lost. */
const hopsMax = 5;

export class ClusterTransport implements Transport {
  readonly name = "Redis";
  readonly #options: ConnectionOptions;
  readonly #discovery: Discovery;
  readonly #servers: Map<string, TcpTransport> = new Map();
  #closed = false;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#discovery = new Discovery(options);
  }

  async script(call: ScriptCall, lane: Lane): Promise<Reply> {
    if (this.#discovery.isDue) void this.#lookAgain();
    const slot = slotOf(call.keys[0] ?? "");
    let node = this.#discovery.map?.owners[slot] ?? (await this.#discovery.look()).owners[slot];
    let isAsked = false;
    for (let hops = 0; node && hops < hopsMax; hops++) {
      try {
        return await this.#serverOf(node).script(call, lane, isAsked);
      } catch (thrown) {
        const redirect = redirectOf(thrown, node);
        if (redirect && !redirect.isAsked) void this.#lookAgain();
        ({ node, isAsked } = redirect ?? { node: await this.#successorOf(node, slot, thrown), isAsked: false });
      }
    }
    throw lost(node ? "TOO_MANY_REDIRECTS" : "SLOT_NOT_SERVED");
  }

  async command(args: readonly string[]): Promise<readonly Reply[]> {
    const { masters } = await this.#discovery.look();
    return (await Promise.all(masters.map((node) => this.#serverOf(node).command(args)))).flat();
  }

  recognize(mark: Mark): void {
    this.#discovery.mark ??= mark;
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#discovery.close();
    await Promise.all([...this.#servers.values()].map((server) => server.close()));
  }

  /**
   * Who has the slot now, where the node that has refused a call has it no longer: what is at its address may want another
   * password. Else throws that on, once it is known where a further try is to go.
   */
  async #successorOf(failed: Node, slot: number, thrown: unknown): Promise<Node> {
    if (thrown instanceof Refusal && thrown.word === "NOSCRIPT") throw thrown;
    const wasOwner = this.#discovery.map?.owners[slot]?.name === failed.name;
    await this.#lookAgain(failed);
    const owner = this.#discovery.map?.owners[slot];
    // Who issues a call again whose answer was lost must know that it does (client.ts).
    if (thrown instanceof Refusal && wasOwner && owner && owner.name !== failed.name) return owner;
    throw thrown;
  }

  /** Never rejects: where nobody answers, what was known stays. */
  async #lookAgain(failed?: Node): Promise<void> {
    const map = await this.#discovery.look(failed).catch(() => undefined);
    for (const [name, server] of this.#servers) {
      if (!map || map.nodes.has(name) || !server.isIdle) continue;
      this.#servers.delete(name);
      void server.close();
    }
  }

  #serverOf(address: Node): TcpTransport {
    if (this.#closed) throw closed();
    let server = this.#servers.get(address.name);
    if (!server) {
      const greet: ConnectionOptions["greet"] = async (ask) => {
        // A server that is of no cluster refuses: that is no mistake of the caller's, who did not name it.
        const told = readSlots(await ask(["CLUSTER", "SLOTS"]).catch(() => []), address);
        if (!shareNodes(told, this.#discovery.map!)) throw lost("ANOTHER_CLUSTER");
      };
      server = new TcpTransport({ ...this.#options, address, greet });
      this.#servers.set(address.name, server);
    }
    return server;
  }
}
