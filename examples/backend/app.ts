/** A web backend whose app coordinates the workers. It has its own routes, and mounts the runs API at /agents. */
import { Command } from "agentmatic";
import { createApp } from "agentmatic/app";
import { ClusterConfig, tokenAccess } from "agentmatic/cluster";
import { Hono } from "hono";
import { refunds } from "./graphs.ts";

export interface Backend {
  readonly fetch: (request: Request) => Response | Promise<Response>;
  close(): Promise<void>;
}

export async function startBackend(store: string, workers: readonly string[], token: string): Promise<Backend> {
  // Without `cluster`, this process would execute the runs itself.
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers });
  const app = createApp({ graphs: { refunds }, store, cluster });
  await app.start();
  const access = tokenAccess([{ subject: "staff", token, actions: ["read", "run"] }]);
  const agents = app.handler({ basePath: "/agents", access });
  const readRefund = (order: string) => app.graphs.refunds.run(`refund-${order}`).get();

  const routes = new Hono()
    // The run IDs are derived from the order, so a repeated request does not refund twice.
    .post("/refunds/:order", async (context) => {
      const order = context.req.param("order");
      await app.graphs.refunds.invoke({ order }, { threadId: order, runId: `refund-${order}` });
      return context.json(await readRefund(order));
    })
    .post("/refunds/:order/answer", async (context) => {
      const order = context.req.param("order");
      const answer = new Command({ resume: await context.req.json<boolean>() });
      await app.graphs.refunds.invoke(answer, { threadId: order, runId: `answer-${order}` });
      return context.json(await readRefund(order));
    })
    .all("/agents/*", (context) => agents(context.req.raw));

  return { fetch: routes.fetch, close: () => app.close() };
}
