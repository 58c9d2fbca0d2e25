/// <reference lib="deno.ns" />
import { bootApp } from "agentmatic/app";
import { address } from "./address.ts";
import { app } from "./app.ts";
import { routes } from "./routes.ts";

const server = Deno.serve(address, routes.fetch);
// Resumes the runs that the last process left. On SIGTERM or Ctrl-C, requests and runs get 25 s to finish.
await bootApp(app, { closeServer: () => server.shutdown() });
