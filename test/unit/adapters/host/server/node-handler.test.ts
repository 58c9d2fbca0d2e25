import { createServer } from "node:http";
import { parse } from "node:querystring";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { bind } from "../../../../../adapters/host/network/bind.ts";
import { toNodeHandler } from "../../../../../adapters/host/server/node-handler.ts";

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

test("a multipart body arrives whole, or cannot be read if a parser has taken its files", async () => {
  const echo = toNodeHandler(async (request) => new Response(await request.text().catch(({ code }) => code)));
  await using server = createServer(async (request, response) => {
    if (request.url === "/parsed") Object.assign(request, { body: {}, file: await text(request) });
    await echo(request, response);
  });
  const { port } = await bind(server, { host: "127.0.0.1", port: 0 });
  const body = new FormData();
  body.set("file", new Blob(["the invoice"]));
  const post = async (path: string) =>
    (await fetch(`http://127.0.0.1:${port}${path}`, { method: "POST", body })).text();
  expect(await post("/")).toContain("the invoice");
  expect(await post("/parsed")).toBe("InvalidArgument");
});
