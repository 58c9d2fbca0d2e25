/** The commands and packages of a new project on each runtime. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import type { RuntimeName } from "../../adapters/host/create-runtime.ts";

export interface Toolchain {
  readonly install: string;
  /** The command that runs a script of package.json. */
  readonly run: string;
  readonly scripts: Readonly<Record<string, string>>;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

/** An `npm:` specifier could download an unrelated package of the same name. */
const installedPrograms = "node_modules/agentmatic/dist/bin";

export const toolchains: Readonly<Record<RuntimeName, Toolchain>> = {
  node: {
    install: "npm install",
    run: "npm run",
    scripts: {
      start: "node --import agentmatic/preload src/server.ts",
      worker: "agentmatic-worker",
      dev: "node --watch --watch-preserve-output --import agentmatic/preload src/server.ts",
      cluster: "agentmatic dev",
      check: "agentmatic check",
      test: "node --test",
    },
    dependencies: { "@hono/node-server": "^2.2.0" },
  },
  deno: {
    install: "deno install",
    run: "deno task",
    scripts: {
      start: `deno run -A --preload ./${installedPrograms}/preload.js src/server.ts`,
      worker: `deno run -A ${installedPrograms}/agentmatic-worker.js`,
      dev: `deno run -A --watch --no-clear-screen --preload ./${installedPrograms}/preload.js src/server.ts`,
      cluster: `deno run -A ${installedPrograms}/agentmatic.js dev`,
      check: `deno run -A ${installedPrograms}/agentmatic.js check`,
      agentmatic: `deno run -A ${installedPrograms}/agentmatic.js`,
      test: "deno test -A test",
    },
  },
  bun: {
    install: "bun install",
    run: "bun run",
    scripts: {
      start: "bun --preload agentmatic/preload src/server.ts",
      worker: "bun --bun agentmatic-worker",
      dev: "bun --watch --no-clear-screen --preload agentmatic/preload src/server.ts",
      cluster: "bun --bun agentmatic dev",
      check: "bun --bun agentmatic check",
      test: "bun test",
    },
    devDependencies: { "@types/bun": "^1.3.0" },
  },
};

/** Detects the runtime from this process, the package manager that started it, or the files in `folder`. */
export function detectRuntime(folder: string): RuntimeName {
  if ("Deno" in globalThis) return "deno";
  // `bunx` follows the shebang line and starts Node.
  if ("Bun" in globalThis || process.env.npm_config_user_agent?.startsWith("bun/")) return "bun";
  if (existsSync(join(folder, "deno.json"))) return "deno";
  return existsSync(join(folder, "bun.lock")) ? "bun" : "node";
}
