import { createServer } from "node:http";
import { parse } from "node:querystring";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { bind } from "../../../../adapters/host/network/bind.ts";
import { toNodeHandler } from "../../../../adapters/host/server/node-handler.ts";

test("a parsed form keeps its repeated fields", async () => {
  const echo = toNodeHandler(async (request) => new Response(await request.text()));
  await using server = createServer(async (request, response) => {
    await echo(Object.assign(request, { body: parse(await text(request)) }), response);
  });
  const { port } = await bind(server, { host: "127.0.0.1", port: 0 });
  const form = "tag=a&tag=b&name=c";
  const response = await fetch(`http://127.0.0.1:${port}`, { method: "POST", body: new URLSearchParams(form) });
  expect(await response.text()).toBe(form);
});
