import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { afterEach, expect, it } from "vitest";
import { proxyToLoopback } from "../../../../adapters/host/network/proxy-to-loopback.ts";

const servers: Server[] = [];

afterEach(() => {
  for (const server of servers.splice(0)) server.close();
});

async function serve(onConnection: (socket: Socket) => void): Promise<number> {
  const server = createServer(onConnection);
  servers.push(server);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

it("delivers the final bytes to a slow client", async () => {
  let outer: Socket | undefined;
  let sent = 0;
  const done = Promise.withResolvers<void>();
  const inner = await serve(async (socket) => {
    const chunk = Buffer.alloc(4096);
    // Write until the client's socket is full and the proxy has to buffer.
    while (outer!.writableLength === 0) {
      socket.write(chunk);
      sent += chunk.length;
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
  let received = 0;
  for await (const chunk of client) received += chunk.length;
  expect(received).toBe(sent);
});
