/** Installs servers and packages the first time a test needs them. scripts/tools.ts lists what can be installed. */
import { spawnSync } from "node:child_process";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { findProgram, type Program } from "../../scripts/install/debs.ts";
import { isInstalled } from "../../scripts/install/locked.ts";
import { root } from "./imports.ts";
import { areToolsAllowed } from "./runner/tier.ts";

/** Installer output by tool, so that a failed installation is not repeated for every test. */
const attempts = new Map<string, string>();

/** Returns the result of `find`, installing the tool first if it finds nothing. Throws if the tool is still missing. */
export function requireTool<Found>(name: string, find: () => Found | undefined): Found {
  assertToolsAllowed(name);
  const existing = find();
  if (existing !== undefined) return existing;
  if (!attempts.has(name)) attempts.set(name, install(name));
  const installed = find();
  if (installed === undefined) throw new Error(`This test needs ${name}.\n${attempts.get(name)}`);
  return installed;
}

/** Returns an executable from tools/TOOL or PATH. */
export function requireProgram(tool: string, program: string): Program {
  return requireTool(tool, () => findProgram(join(root, "tools", tool), program));
}

/** Returns the node_modules folder of a tool (`langgraph`) or an example (`examples/edge`). */
export function requirePackages(name: string): string {
  const folder = name.startsWith("examples/") ? join(root, name) : join(root, "tools", name);
  return requireTool(name, () => (isInstalled(folder) ? join(folder, "node_modules") : undefined));
}

/** Throws under `npm test` even if the tool is installed, so that the command keeps working on machines without it. */
export function assertToolsAllowed(name: string): void {
  if (areToolsAllowed) return;
  throw new Error(`This test needs ${name}, but "npm test" may only use Node and npm. Move its file to test/e2e.`);
}

function install(name: string): string {
  console.error(`Installing ${name} on first use`);
  const script = join(root, "scripts", "tools.ts");
  const { status, stderr } = spawnSync(process.execPath, [script, name], { encoding: "utf8" });
  // The installation counts against the test's timeout, so scripts/test.ts needs to know about it.
  const log = process.env.AGENTMATIC_TEST_INSTALL_LOG;
  if (status === 0 && log) appendFileSync(log, `${name}\n`);
  return stderr;
}
