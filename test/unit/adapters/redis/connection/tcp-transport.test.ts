import { once } from "node:events";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import { RedisClient } from "@redis/client";
import { expect, test, vi } from "vitest";
import { TcpTransport } from "../../../../../adapters/redis/connection/tcp-transport.ts";
import { RedisSaver } from "../../../../../adapters/redis/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { VirtualClock } from "../../../../../src/testing/virtual-clock.ts";
import { refusingAddress } from "../../../../support/network/unreachable.ts";
import { until } from "../../../../support/wait.ts";

const attempts = 10;
/** Each attempt uses a different database, to simulate separate stores. */
const urlOf = (index: number) => `redis://${refusingAddress}/${index}`;

async function connectWithTransport(index: number): Promise<void> {
  const options = { url: urlOf(index), timeoutMs: 1_000, ports: systemPorts };
  const transport = new TcpTransport(options);
  await expect(transport.command(["PING"])).rejects.toMatchObject({ code: "ECONNREFUSED" });
  await transport.close();
}

// `createClient()` builds a class with every command for each URL, which takes longer than connecting.
test("connections to different URLs share one client class, to keep mass reconnects cheap", async () => {
  using connect = vi.spyOn(RedisClient.prototype, "connect");
  for (let index = 0; index < attempts; index++) await connectWithTransport(index);
  const classes = connect.mock.contexts.map((client) => (client as object).constructor);
  expect(classes).toHaveLength(attempts);
  expect(new Set(classes).size).toBe(1);
});

/** Creates a saver with a stopped clock, so that no timeout fires. */
function saverWithoutTimeouts(url: string, cluster = false): RedisSaver {
  return new RedisSaver({ url, cluster, ports: { ...systemPorts, timers: new VirtualClock() } });
}

async function portOf(server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

test.for([
  ["redis", false],
  ["redis", true],
  ["rediss", false],
  ["rediss", true],
] as const)("close() aborts a connection during its handshake (%s, cluster: %s)", async ([scheme, cluster]) => {
  const sockets: Socket[] = [];
  await using silent = createServer((socket) => void sockets.push(socket.on("error", () => {}).resume()));
  using stack = new DisposableStack();
  stack.defer(() => {
    for (const socket of sockets) socket.destroy();
  });
  const saver = saverWithoutTimeouts(`${scheme}://127.0.0.1:${await portOf(silent)}`, cluster);
  const rejected = expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  await until(() => sockets.some(({ bytesRead }) => bytesRead > 0), { what: "the handshake to start" });
  await saver.close();
  await rejected;
  await until(() => sockets.every(({ closed }) => closed), { what: "the connection to close", timeoutMs: 2_000 });
});

test("sends the host name in TLS SNI, even after another transport connected without TLS", async () => {
  await connectWithTransport(0);
  const names: string[] = [];
  await using server = createTlsServer({
    SNICallback(name, done) {
      names.push(name);
      done(new Error("no certificate"));
    },
  });
  const saver = saverWithoutTimeouts(`rediss://localhost:${await portOf(server)}`);
  const rejected = expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  await until(() => names.length > 0, { what: "the SNI name" });
  await saver.close();
  await rejected;
  expect(names).toEqual(["localhost"]);
});
