import { AgentmaticError, Command } from "agentmatic";
import { Hono } from "hono";
import { z } from "zod";
import { app } from "./app.ts";

/** A chat page's threads have a slash in their IDs, which keeps them out of this API's reach. */
const threadIdSchema = z.string().regex(/^[^/]+$/, "A thread ID must not contain a slash");

async function reply(id: string, input: string | Command) {
  const threadId = threadIdSchema.parse(id);
  // Replace this with the signed-in user, whose name selects their private memories and lets you erase their data.
  const user = "demo";
  const result = await app.graphs.support.invoke(input, { threadId, user });
  return { text: result.text, approvals: result.__interrupt__?.map(({ value }) => value) ?? [] };
}

/** The agent as a JSON API. Add authentication before you expose it: any caller can approve a refund. */
export const api = new Hono()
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
    if (AgentmaticError.is(error, "Unavailable")) return c.json({ error: error.message }, 503);
    const isBadRequest =
      error instanceof z.ZodError || error instanceof SyntaxError || AgentmaticError.is(error, "InvalidArgument");
    if (!isBadRequest) console.error(error);
    return c.json({ error: error.message }, isBadRequest ? 400 : 500);
  });
