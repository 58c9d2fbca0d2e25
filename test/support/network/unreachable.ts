/** Addresses for tests of connection failures. Using them cannot reach another program or machine. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";

/** A loopback `host:port` that refuses connections for as long as this process lives. */
export const refusingAddress: string = await reservePort();

/** DNS labels have at most 63 characters, so the resolver rejects this name without sending a query. */
export const unresolvableHost: string = `${"x".repeat(64)}.invalid`;

/** The client end of an open connection occupies a port without listening on it. */
async function reservePort(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const client = connect({
    host: "127.0.0.1",
    localAddress: "127.0.0.1",
    port: (server.address() as AddressInfo).port,
  });
  const [[accepted]] = await Promise.all([once(server, "connection"), once(client, "connect")]);
  server.close();
  accepted.unref();
  client.unref();
  return `127.0.0.1:${client.localPort}`;
}
