import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../support/imports.ts";
import { type Child, start } from "../../../support/process.ts";
import { waitForLangGraphApi, waitForWorker } from "../../../support/readiness.ts";

export const projectConfig = join(import.meta.dirname, "..", "project", "langgraph.json");
export const cli = join(root, "bin", "agentmatic.ts");
export const startupTimeout = { timeoutMs: 120_000 };

/** Hides the machine's own store and tracing settings. */
const env = Object.fromEntries(
  Object.keys(process.env)
    .filter((name) => /^(AGENTMATIC_(STORE|SQLITE)|DATABASE_URL|PG|LANG(SMITH|CHAIN)_)/.test(name))
    .map((name) => [name, undefined]),
);

export interface Server {
  readonly child: Child;
  readonly apiUrl: string;
}

/** Starts `agentmatic serve` or `agentmatic dev` on a free port. */
export async function startServer(
  cwd: string,
  args: readonly string[],
  variables: Record<string, string> = {},
): Promise<Server> {
  const child = await start(process.execPath, [cli, ...args, "--listen", "0"], { cwd, env: { ...env, ...variables } });
  const apiUrl = await waitForLangGraphApi(child, startupTimeout);
  return { child, apiUrl };
}

export async function startWorker(cwd: string, args: readonly string[]): Promise<Child> {
  const child = await start(process.execPath, [join(root, "bin", "agentmatic-worker.ts"), ...args], { cwd, env });
  await waitForWorker(child, startupTimeout);
  return child;
}

/** Lists the processes that ran the graph's first node for a prompt, once for each execution. */
export function preparedBy(cwd: string, prompt: string): number[] {
  const lines = readFileSync(join(cwd, "prepared.log"), "utf8").split("\n");
  return lines.filter((line) => line.endsWith(` ${prompt}`)).map((line) => Number.parseInt(line, 10));
}
