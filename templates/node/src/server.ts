import { serve } from "@hono/node-server";
import { bootApp } from "agentmatic/app";
import { address } from "./address.ts";
import { app } from "./app.ts";
import { routes } from "./routes.ts";

const server = serve({ ...address, fetch: routes.fetch }, ({ port }) => {
  console.log(`Listening on http://${address.hostname}:${port}/`);
});
// Resumes the runs that the last process left. On SIGTERM or Ctrl-C, requests and runs get 25 s to finish.
await bootApp(app, { closeServer: () => server.close() });
