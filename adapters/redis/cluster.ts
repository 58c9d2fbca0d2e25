/** Connections to a Redis Cluster (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/). */
import { type Connection, type Driver, made, settings } from "./connection.ts";

const slots = 16_384;
const encoder = new TextEncoder();

interface Node {
  readonly id: string;
  readonly host: string;
  readonly port: number;
}

export class Cluster {
  readonly #url: string;
  /** The masters, as the cluster named them last. */
  #known: readonly Node[] = [];

  constructor(url: string) {
    this.#url = url;
  }

  /** To be tried in turn: by the URL's node, then by each of the others, as that one may be what has failed. */
  ways(driver: Driver): (() => Connection)[] {
    return [undefined, ...this.#known].map((node) => () => this.#through(driver, node));
  }

  #through(driver: Driver, node: Node | undefined): Connection {
    const { RESP, commandOptions } = settings;
    const client = made(() =>
      driver.createCluster({
        rootNodes: [node ? { socket: { host: node.host, port: node.port } } : { url: this.#url }],
        defaults: defaultsOf(this.#url),
        maxCommandRedirections: 4,
        // Each node when it is needed: one that is silent must not keep this from connecting to the others.
        minimizeConnections: true,
        RESP,
        commandOptions,
      }),
    );
    client.on("error", () => {});
    const destroy = () => {
      if (client.isOpen) client.destroy();
    };
    return {
      connect: async () => {
        await client.connect();
        const masters = client.masters.map(({ id, host, port }) => ({ id, host, port }));
        // An address may have been given to a node of another cluster since.
        if (node && !masters.some(({ id }) => this.#known.some((known) => known.id === id))) {
          destroy();
          throw new Error("another cluster");
        }
        this.#known = masters;
      },
      nodeOf: (key) => (key === "" ? "" : (client.slots[slotOf(key)]?.master.address ?? "")),
      send: (key, args) => client.sendCommand(key === "" ? undefined : key, false, [...args]),
      destroy,
    };
  }
}

/** Nodes that the cluster names itself come without user, password and TLS. */
function defaultsOf(url: string) {
  const { protocol, username, password } = new URL(url);
  return {
    ...settings,
    ...(protocol === "rediss:" ? { socket: { ...settings.socket, tls: true as const } } : {}),
    ...(username === "" ? {} : { username: decodeURIComponent(username) }),
    ...(password === "" ? {} : { password: decodeURIComponent(password) }),
  };
}

/** Of a key with a hash tag, as all of ours are: the tag's CRC16 (XMODEM). The client does not export its own. */
export function slotOf(key: string): number {
  const from = key.indexOf("{") + 1;
  let crc = 0;
  for (const byte of encoder.encode(key.slice(from, key.indexOf("}", from)))) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % slots;
}
