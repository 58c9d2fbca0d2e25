// Tests the REST transport against a gateway that has its own limits and errors.
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { RestTransport } from "../../../../../adapters/redis/connection/rest-transport.ts";
import { ReplyError } from "../../../../../adapters/redis/connection/transport-interface.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";

async function startGateway(respond: (body: string, response: ServerResponse) => void) {
  const server = createServer(async (request, response) => respond(await text(request), response)).listen(
    0,
    "127.0.0.1",
  );
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const transport = new RestTransport({ url, token: "token", timeoutMs: 1_000, ports: virtualPorts() });
  const call = (chars = 1, char = "x") =>
    transport.script({ sha: "sha", source: undefined, keys: [], args: [char.repeat(chars)] }, "writes");
  return { transport, call };
}

test("does not batch calls beyond the request size limit", async () => {
  const { call } = await startGateway((body, response) => {
    if (Buffer.byteLength(body) > 2 ** 20) response.writeHead(413).end();
    else response.end('[{"result":1}]');
  });
  expect(await Promise.all([call(400_000), call(700_000)])).toEqual([1, 1]);
  expect(await Promise.all([call(190_000, "語"), call(190_000, "語")])).toEqual([1, 1]);
});

test.each([
  [401, "Unauthorized"],
  [413, "<html><title>413 Request Entity Too Large</title></html>"],
  [400, '{"error":"ERR max request size exceeded"}'],
])("treats %s %s as a rejection, not an outage", async (status, body) => {
  const { call } = await startGateway((_, response) => response.writeHead(status).end(body));
  await expect(call()).rejects.toBeInstanceOf(ReplyError);
});

test("does not treat a 502 as a rejection, since the command may have run", async () => {
  const { call } = await startGateway((_, response) => response.writeHead(502).end("upstream response too large"));
  await expect(call()).rejects.not.toBeInstanceOf(ReplyError);
});

test("close() aborts an in-flight request", async () => {
  const { transport, call } = await startGateway(() => void transport.close());
  await expect(call()).rejects.toMatchObject({ code: "Unavailable" });
});
