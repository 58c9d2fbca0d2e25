// Starts one Deno worker and one Bun worker in the EU, and serves the backend and its page until Ctrl-C.
import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { serve } from "@hono/node-server";
import { bootApp } from "agentmatic/app";
import { build } from "rolldown";

const folder = mkdtempSync(join(tmpdir(), "agentmatic-grpc-web-"));
const workers: ChildProcess[] = [];
process.on("exit", () => {
  for (const worker of workers) worker.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});

// In a project, these settings are in `.env`.
process.env.AGENTMATIC_STORE = `sqlite://${folder}/runs.db?region=eu-central-1`;
process.env.AGENTMATIC_REGION = "eu-central-1";
process.env.AGENTMATIC_RESIDENCY = "eu";
process.env.AGENTMATIC_WORKERS = [await startWorker("deno", "run", "-A"), await startWorker("bun")].join();

// The app reads the settings when it is created.
const { app } = await import("./agentmatic.config.ts");
const { routes } = await import("./routes.ts");
const page = readFileSync(join(import.meta.dirname, "page.html"), "utf8");
const { output } = await build({ input: join(import.meta.dirname, "page.ts"), platform: "browser", write: false });
routes.get("/", (c) => c.html(page));
routes.get("/page.js", (c) => c.body(output[0].code, 200, { "content-type": "text/javascript" }));

await bootApp(app, { closeServer: () => server.close() });
const server = serve({ fetch: routes.fetch, hostname: "127.0.0.1", port: Number(process.env.PORT ?? 0) }, ({ port }) =>
  console.log(`Open http://127.0.0.1:${port}/`),
);

/** Resolves with the worker's address. The worker finds agentmatic.config.ts in its working directory. */
async function startWorker(runtime: string, ...flags: string[]): Promise<string> {
  const program = fileURLToPath(import.meta.resolve("agentmatic/worker"));
  const worker = spawn(runtime, [...flags, program, "--listen", "127.0.0.1:0"], {
    cwd: import.meta.dirname,
    env: { ...process.env, AGENTMATIC_LOG: "error" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  workers.push(worker);
  for await (const line of createInterface({ input: worker.stdout })) {
    const [, address] = /listening on (\S+)/.exec(line) ?? [];
    if (!address) continue;
    console.log(`The ${runtime} worker is process ${worker.pid}.`);
    return address;
  }
  throw new Error(`The ${runtime} worker did not start.`);
}
