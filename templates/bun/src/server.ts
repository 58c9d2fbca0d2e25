/// <reference types="bun" />
import { bootApp } from "agentmatic/app";
import { address } from "./address.ts";
import { app } from "./app.ts";
import { routes } from "./routes.ts";

// An agent can take longer to answer than Bun's default idle timeout of ten seconds.
const server = Bun.serve({ ...address, fetch: routes.fetch, idleTimeout: 0 });
console.log(`Listening on ${server.url}`);
// Resumes the runs that the last process left. On SIGTERM or Ctrl-C, requests and runs get 25 s to finish.
await bootApp(app, { closeServer: () => server.stop() });
