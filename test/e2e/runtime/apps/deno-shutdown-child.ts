/** A Deno server that shuts down as Deno's manual shows. LISTENS says when it adds its listener. */
import { existsSync } from "node:fs";
import { env } from "node:process";
import { setTimeout } from "node:timers/promises";
import { bootApp, createApp } from "../../../../adapters/app/mod.ts";
import { workflow } from "../../../../src/mod.ts";

declare const Deno: {
  serve(options: object, handler: () => Promise<Response>): { addr: { port: number }; shutdown(): Promise<void> };
  addSignalListener(signal: string, listener: () => void): void;
  exit(code: number): void;
};

async function waitFor(file: string): Promise<void> {
  console.log(`waiting for ${file}`);
  while (!existsSync(file)) await setTimeout(20);
}

const ship = workflow("ship", (_order: string, ctx) =>
  ctx.task("pack", () => waitFor("packed").then(() => console.log("shipped"))),
);
const app = createApp({ graphs: { ship } });
const server = Deno.serve({ hostname: "127.0.0.1", port: 0 }, async () => {
  await waitFor("paid");
  await app.runs.list({});
  return new Response("paid");
});
const shutDown = async () => {
  console.log("stopping");
  await server.shutdown();
  console.log("cleaned up");
  Deno.exit(0);
};
if (env.LISTENS === "before") Deno.addSignalListener("SIGTERM", shutDown);
await bootApp(app, { drainMs: 600_000 });
if (env.LISTENS === "after") Deno.addSignalListener("SIGTERM", shutDown);
if (env.SHIPS) await app.graphs.ship.submit("7");
console.log(`listening on ${server.addr.port}`);
