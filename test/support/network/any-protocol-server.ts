import { createHash } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { createServer as createHttp2Server } from "node:http2";
import { type AddressInfo, createServer, type Socket } from "node:net";
import type { Readable } from "node:stream";
import { text } from "node:stream/consumers";

export interface AnyProtocolServer extends AsyncDisposable {
  readonly host: string;
  readonly url: string;
  /** Everything that has arrived, as Latin-1 text. */
  readonly received: string[];
  /** The number of TCP connections so far. */
  connections: number;
}

/** Serves as both an OpenAI chat completion and an embedding. */
const answer = JSON.stringify({
  choices: [{ index: 0, message: { role: "assistant", content: "Noted" }, finish_reason: "stop" }],
  data: [{ index: 0, embedding: Buffer.from(new Float32Array([1]).buffer).toString("base64") }],
});
// RFC 6455, section 1.3.
const webSocketGuid = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/** Starts a loopback server that answers HTTP/1.1, HTTP/2 and WebSockets on one port, and records any other TCP or UDP data. */
export async function startAnyProtocolServer(): Promise<AnyProtocolServer> {
  const received: string[] = [];
  const respond = async (
    request: Readable & { url?: string | undefined },
    response: { setHeader(name: string, value: string): unknown; end(body: string): unknown },
  ) => {
    received.push(`${request.url} ${await text(request)}`);
    response.setHeader("content-type", "application/json");
    response.end(answer);
  };
  const http2 = createHttp2Server(respond);
  const http = createHttpServer(respond).on("upgrade", ({ url, headers }, socket) => {
    received.push(url!);
    const accept = createHash("sha1").update(`${headers["sec-websocket-key"]}${webSocketGuid}`).digest("base64");
    const head = ["HTTP/1.1 101 Switching Protocols", "Upgrade: websocket", "Connection: Upgrade"];
    socket.write([...head, `Sec-WebSocket-Accept: ${accept}`, "", ""].join("\r\n"));
  });
  const sockets = new Set<Socket>();
  const tcp = createServer((socket) => {
    server.connections++;
    sockets.add(socket.on("error", () => {}));
    socket.once("readable", () => {
      const first: Buffer | null = socket.read();
      const start = first?.toString("latin1") ?? "";
      const handler = start.startsWith("PRI *") ? http2 : /^(GET|POST) /.test(start) ? http : undefined;
      if (handler) {
        socket.unshift(first);
        handler.emit("connection", socket);
      } else {
        received.push(start);
        socket.end();
      }
    });
  });
  await once(tcp.listen(0, "127.0.0.1"), "listening");
  const { port } = tcp.address() as AddressInfo;
  const udp = createSocket("udp4", (message) => received.push(message.toString("latin1")));
  await once(udp.bind(port, "127.0.0.1"), "listening");
  const server: AnyProtocolServer = {
    host: `127.0.0.1:${port}`,
    url: `http://127.0.0.1:${port}`,
    received,
    connections: 0,
    async [Symbol.asyncDispose]() {
      tcp.close();
      udp.close();
      for (const socket of sockets) socket.destroy();
    },
  };
  return server;
}
