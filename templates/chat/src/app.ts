import { env } from "node:process";
import { AgentmaticError, Command } from "agentmatic";
import { Hono } from "hono";
import { z } from "zod";
import { supportAgent } from "./agent.ts";
import { chatRoutes } from "./chat.ts";
import { cluster } from "./cluster.ts";
import { localOnly } from "./local-only.ts";

const agent = supportAgent().cluster(cluster).build();

async function reply(threadId: string, input: string | Command) {
  // Replace this with the signed-in user, whose name selects their private memories and lets you erase their data.
  const user = "demo";
  const result = await agent.invoke(input, {
    threadId,
    user,
    residency: env.RESIDENCY || undefined,
  });
  return { text: result.text, approvals: result.__interrupt__?.map(({ value }) => value) ?? [] };
}

export const address = { hostname: env.APP_HOST || "127.0.0.1", port: Number(env.APP_PORT ?? 3000) };

// Add authentication before you expose these routes: any caller can approve a refund.
export const app = new Hono()
  .use(localOnly)
  .route("/", await chatRoutes(agent))
  // The same agent as a JSON API, for callers without a page.
  .post("/threads/:id/messages", async (c) => {
    const { text } = z.object({ text: z.string().min(1) }).parse(await c.req.json());
    return c.json(await reply(c.req.param("id"), text));
  })
  .post("/threads/:id/approval", async (c) => {
    const { approved } = z.object({ approved: z.boolean() }).parse(await c.req.json());
    return c.json(await reply(c.req.param("id"), new Command({ resume: { approved } })));
  })
  .onError((error, c) => {
    // The thread's state does not allow the request: for example, its approval was already answered.
    if (AgentmaticError.is(error, "FailedPrecondition", "ThreadBusy")) return c.json({ error: error.message }, 409);
    const isBadRequest =
      error instanceof z.ZodError || error instanceof SyntaxError || AgentmaticError.is(error, "InvalidArgument");
    if (!isBadRequest) console.error(error);
    return c.json({ error: error.message }, isBadRequest ? 400 : 500);
  });
