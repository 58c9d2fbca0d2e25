import { readFile } from "node:fs/promises";
import { Hono } from "hono";
import { chat } from "./chat.ts";
import { runsConsole } from "./console.ts";

const read = (name: string) => readFile(new URL(`../public/${name}`, import.meta.url), "utf8");
const script = { "content-type": "text/javascript" };

/** The chat's page, its API and the console. */
export const page = new Hono()
  .get("/", async (c) => c.html(await read("index.html")))
  .get("/chat.js", async (c) => c.body(await read("chat.js"), 200, script))
  .get("/describe-tool.js", async (c) => c.body(await read("describe-tool.js"), 200, script))
  .get("/chat.css", async (c) => c.body(await read("chat.css"), 200, { "content-type": "text/css" }))
  .all("/api/chat/*", (c) => chat(c.req.raw))
  .all("/agents/*", (c) => runsConsole(c.req.raw));
