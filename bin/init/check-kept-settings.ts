/** `init` never edits a project's own `.env`, so the template's region settings do not apply there. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { parseEnvFile } from "../settings/parse-env-file.ts";

const pinningSettings = ["AGENTMATIC_REGION", "AGENTMATIC_RESIDENCY"];

/** Throws `FailedPrecondition` if an existing `envFile` lacks the values by which `template` pins the project to a region. */
export function checkKeptSettings(folder: string, template: string, envFile = ".env"): void {
  const path = join(folder, envFile);
  if (!existsSync(path)) return;
  const own = parseEnvFile(readTextFile(path)).variables;
  const wanted = parseEnvFile(template).variables;
  const missing = pinningSettings
    .filter((name) => wanted[name] && own[name] !== wanted[name])
    .map((name) => `\n  ${name}=${wanted[name]}`);
  if (["off", "report"].includes(own.AGENTMATIC_OUTBOUND_GUARD ?? ""))
    missing.push("\n  AGENTMATIC_OUTBOUND_GUARD=enforce");
  if (missing.length === 0) return;
  const advice = `Set these variables in it:${missing.join("")}`;
  throw new AgentmaticError(
    "FailedPrecondition",
    `--region: your ${envFile} would leave the project unpinned. ${advice}`,
  );
}
