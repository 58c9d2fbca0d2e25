// Builds the web console into console/dist. Its dependencies have their own lock file and are installed on first use.
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { command, type Outcome, root } from "./command.ts";
import { hashFiles } from "./hash-files.ts";
import { withInstallLock } from "./install/install-lock.ts";
import { installLocked } from "./install/locked.ts";

const folder = join(root, "console");
const stampFile = join(root, ".agentmatic", "built-console");
const sources = [
  "console/*.*",
  "console/src/**/*.*",
  "adapters/host/auth/oidc-vendors.ts",
  "src/server/rpc/gen/agentmatic/**/*.ts",
  "src/run/api/{child-runs-api,describe-retry-preview,describe-unhandled-signals,repair-planner,run-labels,run-log-api,summarize-repairs}.ts",
  "src/errors.ts",
  "src/server/rpc/runs/repair-conversion.ts",
  "src/run/{child-ids,ids}.ts",
  "src/run/errors/halting-refusals.ts",
  "src/run/versions/graph-version.ts",
  "src/storage/feed/message-tracker.ts",
  "package-lock.json",
];

/** Builds unless console/dist is up to date with the sources. */
export async function buildConsole(): Promise<Outcome> {
  const hash = hashFiles(sources);
  const isBuilt = existsSync(join(folder, "dist")) && existsSync(stampFile) && readFileSync(stampFile, "utf8") === hash;
  if (isBuilt) return { ok: true, output: "" };
  rmSync(stampFile, { force: true });
  const outcome = await runInConsole(process.execPath, ["node_modules/vite/bin/vite.js", "build", "--logLevel=error"]);
  mkdirSync(dirname(stampFile), { recursive: true });
  if (outcome.ok) writeFileSync(stampFile, hash);
  return outcome;
}

export function checkConsoleTypes(): Promise<Outcome> {
  return runInConsole("tsc", ["-p", "."]);
}

async function runInConsole(program: string, args: readonly string[]): Promise<Outcome> {
  try {
    withInstallLock("console", () => installLocked(folder, "the console's dependencies"));
  } catch (error) {
    return { ok: false, output: `${(error as Error).message}\n` };
  }
  // Under a test runner, NODE_ENV would select React's development build.
  return await command(program, args, { cwd: folder, env: { NODE_ENV: "production" } });
}
