/** The app, and the route that turns the vendor's webhooks into events. */
import { AgentmaticError } from "agentmatic";
import { createApp } from "agentmatic/app";
import * as jobs from "./jobs.ts";
import { isSigned } from "./signature.ts";

export const app = createApp({ graphs: { ...jobs }, store: "memory:" });

/** A fetch handler, which any framework can mount. It answers once the event is stored, and names no listener. */
export async function receiveWebhook(request: Request, secret: string): Promise<Response> {
  const body = await request.text();
  if (!isSigned(secret, request.headers, body)) return new Response("Invalid signature", { status: 401 });
  const { id, type, account, data } = JSON.parse(body);
  if (type !== "purchased" && type !== "uninstalled") return new Response(null, { status: 204 });
  try {
    const event = app.graphs[type as "purchased" | "uninstalled"];
    const run = await event.submit(data, { tenant: account, runId: `webhook-${id}` });
    return Response.json({ runId: run.id }, { status: 202 });
  } catch (error) {
    if (AgentmaticError.is(error, "InvalidArgument")) return new Response(error.message, { status: 400 });
    // The vendor has repeated a webhook with a changed field. The first one is stored.
    if (AgentmaticError.is(error, "AlreadyExists")) return new Response(null, { status: 204 });
    throw error;
  }
}
