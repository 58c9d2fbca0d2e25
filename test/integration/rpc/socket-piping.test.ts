import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { afterEach, expect, it } from "vitest";
import { proxyToLoopback } from "../../../adapters/host/network/loopback-proxy.ts";

const servers: Server[] = [];

afterEach(() => {
  for (const server of servers.splice(0)) server.close();
});

async function serve(take: (socket: Socket) => void): Promise<number> {
  const server = createServer(take);
  servers.push(server);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

it("delivers the final bytes to a slow client", async () => {
  let outer: Socket | undefined;
  let sent = 0;
  const done = Promise.withResolvers<void>();
  const inner = await serve(async (socket) => {
    const piece = Buffer.alloc(4096);
    // Write until the client's socket is full and the proxy has to buffer.
    while (outer!.writableLength === 0) {
      socket.write(piece);
      sent += piece.length;
      await new Promise((resolve) => setImmediate(resolve));
    }
    socket.end(() => done.resolve());
  });
  const port = await serve((socket) => {
    outer = socket;
    proxyToLoopback(socket, new Uint8Array(1), inner);
  });
  const client = connect(port, "127.0.0.1");
  await done.promise;
  let taken = 0;
  for await (const chunk of client) taken += chunk.length;
  expect(taken).toBe(sent);
});
