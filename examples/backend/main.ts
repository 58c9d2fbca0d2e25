// A Hono backend coordinates one Deno worker and one Bun worker. The backend runs on Node, Deno or Bun.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { serve } from "@hono/node-server";
import { type Backend, startBackend } from "./app.ts";
import { startWorker, type Worker } from "./workers.ts";

const folder = mkdtempSync(join(tmpdir(), "agentmatic-backend-"));
const store = `sqlite://${folder}/runs.db`;
const workers: Worker[] = [];
let backend: Backend | undefined;
try {
  for (const runtime of ["deno", "bun"] as const) workers.push(await startWorker(runtime, store));
  const addresses = workers.map(({ address }) => address);
  const token = crypto.randomUUID();
  backend = await startBackend(store, addresses, token);
  const { server, port } = await listen(backend.fetch);
  const post = async (path: string, body?: unknown) => {
    const init = { method: "POST", ...(body === undefined ? {} : { body: JSON.stringify(body) }) };
    return (await (await fetch(`http://127.0.0.1:${port}${path}`, init)).json()) as Answer;
  };

  const small = await post("/refunds/a1");
  console.log(`order a1: ${small.output.trail.join(", ")}`);
  const big = await post("/refunds/order-1234");
  console.log(`order-1234 is waiting for approval: ${JSON.stringify(big.interrupts[0]?.value)}`);
  const answered = await post("/refunds/order-1234/answer", true);
  console.log(`order-1234: ${answered.output.trail.join(", ")}`);
  const headers = { authorization: `Bearer ${token}` };
  const listed = (await (await fetch(`http://127.0.0.1:${port}/agents/runs`, { headers })).json()) as {
    runs: unknown[];
  };

  const result = { small: small.status, big: big.status, answered: answered.status, runs: listed.runs.length };
  console.log(`RESULT ${JSON.stringify(result)}`);
  process.exitCode = answered.status === "succeeded" ? 0 : 1;
  server.close();
} finally {
  await backend?.close();
  for (const { child } of workers) child.kill();
  rmSync(folder, { recursive: true, force: true });
}

interface Answer {
  readonly status: string;
  readonly output: { readonly trail: readonly string[] };
  readonly interrupts: readonly { readonly value: unknown }[];
}

function listen(fetch: (request: Request) => Response | Promise<Response>) {
  return new Promise<{ server: ReturnType<typeof serve>; port: number }>((resolve) => {
    const server = serve({ fetch, port: 0, hostname: "127.0.0.1" }, ({ port }) => resolve({ server, port }));
  });
}
