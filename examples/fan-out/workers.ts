/** Starts a worker process on Node, Deno or Bun. It has one slot, because its runs keep a core busy. */
import { type ChildProcess, spawn } from "node:child_process";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

export interface Worker {
  readonly address: string;
  readonly child: ChildProcess;
}

// With the package installed, use the commands in docs/deploy/workers.md.
const program = fileURLToPath(import.meta.resolve("agentmatic/worker"));
const commands = {
  node: [process.execPath, "--disable-warning=ExperimentalWarning", program],
  deno: ["deno", "run", "--quiet", "--allow-net", "--allow-env", "--allow-read", "--allow-write", program],
  bun: ["bun", "run", program],
} as const;

export async function startWorker(runtime: keyof typeof commands, store: string): Promise<Worker> {
  const [command, ...args] = commands[runtime];
  const graphs = join(import.meta.dirname, "graphs.ts");
  const flags = ["--listen", "127.0.0.1:0", "--graphs", graphs, "--store", store, "--slots", "1"];
  const child = spawn(command, [...args, ...flags], {
    env: { ...process.env, AGENTMATIC_LOG: "error" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const failed = new Promise<never>((_, reject) => {
    child.once("error", () => reject(new Error(`${command} is not in PATH`)));
    child.once("exit", (code) => reject(new Error(`The ${runtime} worker exited with code ${code}`)));
  });
  failed.catch(() => {});
  const listening = (async () => {
    for await (const line of createInterface({ input: child.stdout! })) {
      const [, address] = /listening on (\S+)/.exec(line) ?? [];
      if (address) return address;
    }
    return await failed;
  })();
  const address = await Promise.race([listening, failed]);
  child.stdout!.resume();
  return { address, child };
}
