import { once } from "node:events";
import { createServer, type IncomingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

export interface RecordingServer extends AsyncDisposable {
  readonly host: string;
  readonly url: string;
  readonly requests: { method: string | undefined; headers: IncomingHttpHeaders; body: string }[];
}

/** Starts a loopback server that records its requests. It answers `/307?to=URL` with that redirect, and the rest with `json`. */
export async function startRecordingServer(json: unknown = {}): Promise<RecordingServer> {
  const requests: RecordingServer["requests"] = [];
  const server = createServer(async (request, response) => {
    requests.push({ method: request.method, headers: request.headers, body: await text(request) });
    const { pathname, searchParams } = new URL(request.url!, "http://localhost");
    const location = searchParams.get("to");
    if (location !== null) response.writeHead(Number(pathname.slice(1)), { location }).end();
    else response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(json));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    host,
    url: `http://${host}`,
    requests,
    async [Symbol.asyncDispose]() {
      server.close();
      server.closeAllConnections();
    },
  };
}
