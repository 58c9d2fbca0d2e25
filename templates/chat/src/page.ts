import { readFile } from "node:fs/promises";
import { Hono } from "hono";
import { chat } from "./chat.ts";
import { runsConsole } from "./console.ts";

const read = (name: string) => readFile(new URL(`../public/${name}`, import.meta.url), "utf8");
/** The page has no build step, so it loads `connectChat` from this file of the installed package. */
const client = new URL("standalone.js", import.meta.resolve("agentmatic/ai-sdk/client"));

/** The chat's page, its API and the console. */
export const page = new Hono()
  .get("/", async (c) => c.html(await read("index.html")))
  .get("/agentmatic-client.js", async (c) =>
    c.body(await readFile(client, "utf8"), 200, { "content-type": "text/javascript" }),
  )
  .get("/:name{[\\w-]+\\.(?:js|css)}", async (c, next) => {
    const name = c.req.param("name");
    const text = await read(name).catch(() => undefined);
    const type = name.endsWith(".js") ? "text/javascript" : "text/css";
    return text === undefined ? await next() : c.body(text, 200, { "content-type": type });
  })
  .all("/api/chat/*", (c) => chat(c.req.raw))
  .all("/agents/*", (c) => runsConsole(c.req.raw));
