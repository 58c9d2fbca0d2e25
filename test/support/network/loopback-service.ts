import { once } from "node:events";
import { createServer } from "node:http";
import { type AddressInfo, createServer as createTcpServer, type Socket } from "node:net";

export interface LoopbackService extends Disposable {
  readonly url: string;
  /** The port of a TCP server that echoes what it gets. */
  readonly echoPort: number;
  /** The path of each HTTP request, followed by its body, and each chunk that the TCP server has got. */
  readonly received: string[];
}

/** Starts an HTTP server that answers every request with `{}`, and a TCP server. */
export async function startLoopbackService(): Promise<LoopbackService> {
  const received: string[] = [];
  const sockets = new Set<Socket>();
  const http = createServer(async (request, response) => {
    const chunks: Buffer[] = await request.toArray().catch(() => []);
    received.push(request.url + Buffer.concat(chunks).toString());
    response.setHeader("content-type", "application/json").end("{}");
  });
  const tcp = createTcpServer((socket) => {
    socket.on("data", (chunk) => received.push(String(chunk))).on("error", () => {});
    socket.pipe(socket);
  });
  const listen = async (server: typeof tcp) => {
    await once(server.on("connection", (socket) => sockets.add(socket)).listen(0, "127.0.0.1"), "listening");
    return (server.address() as AddressInfo).port;
  };
  return {
    url: `http://127.0.0.1:${await listen(http)}`,
    echoPort: await listen(tcp),
    received,
    [Symbol.dispose]() {
      for (const socket of sockets) socket.destroy();
      http.close();
      tcp.close();
    },
  };
}
