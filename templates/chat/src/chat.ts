import { readFile } from "node:fs/promises";
import { env } from "node:process";
import { type ChatAgent, chatHandler } from "agentmatic/ai-sdk";
import { runsFetch } from "agentmatic/cluster";
import { Hono } from "hono";
import { cluster } from "./cluster.ts";
import { localOnly } from "./local-only.ts";

/** Serves the page, its API and the console. The API also works with the AI SDK's `useChat`. */
export async function chatRoutes(agent: ChatAgent): Promise<Hono> {
  const chat = chatHandler(agent, {
    authorize({ request, chatId }) {
      // Replace this with your session's user before you expose the page: any caller can send any name.
      const user = request.headers.get("x-demo-user") ?? "demo";
      return { threadId: `${user}/${chatId}`, user, residency: env.RESIDENCY || undefined };
    },
    reauthorize: true,
  });
  const read = (name: string) => readFile(new URL(`../public/${name}`, import.meta.url), "utf8");
  const routes = new Hono()
    .use(localOnly)
    .get("/", async (c) => c.html(await read("index.html")))
    .get("/chat.js", async (c) => c.body(await read("chat.js"), 200, { "content-type": "text/javascript" }))
    .all("/api/chat/*", (c) => chat(c.req.raw));

  // This console has no login and shows every user's data, so it is only for development on this machine.
  if (!env.APP_HOST && env.NODE_ENV !== "production") {
    const coordinator = cluster.coordinator(await cluster.defaultSaver());
    const agents = runsFetch(coordinator, { basePath: "/agents", console: true, hosts: "loopback" });
    routes.all("/agents/*", (c) => agents(c.req.raw));
    console.log("The chat is at / and the console at /agents/console.");
  }
  return routes;
}
