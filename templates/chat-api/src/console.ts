import { env } from "node:process";
import { tokenAccess } from "agentmatic/cluster";
import { app, isDevelopment } from "./app.ts";

const basePath = "/agents";

/** The console shows every user's data, so without CONSOLE_TOKEN it is only served for development on this machine. */
function createHandler(): (request: Request) => Promise<Response> {
  if (env.CONSOLE_TOKEN) {
    const access = tokenAccess([{ subject: "staff", token: env.CONSOLE_TOKEN, actions: ["read", "run"] }]);
    return app.handler({ basePath, access });
  }
  if (isDevelopment) return app.handler({ basePath, access: "open", hosts: "loopback" });
  return () => Promise.resolve(new Response("Set CONSOLE_TOKEN to serve the console.", { status: 404 }));
}

export const runsConsole = createHandler();
