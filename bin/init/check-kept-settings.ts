/** `init` never edits a project's own `.env`, so the template's privacy settings do not apply there. */
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { parseEnvFile } from "../settings/parse-env-file.ts";
import { existsSync } from "node:fs";
import { join } from "node:path";

const pinningSettings = ["AGENTMATIC_REGION", "AGENTMATIC_RESIDENCY"];

/**
 * Warns about the privacy settings of `template` that an existing `envFile` lacks.
 *
 * @throws `FailedPrecondition` instead if the project was to be pinned to `region`, which also needs the template's values.
 */
export function checkKeptSettings(
  folder: string,
  template: string,
  region: string | undefined,
  envFile = ".env",
): void {
  const path = join(folder, envFile);
  if (!existsSync(path)) return;
  const own = parseEnvFile(readTextFile(path)).variables;
  const wanted = parseEnvFile(template).variables;
  const isMissing = (name: string) => (region !== undefined ? own[name] !== wanted[name] : !own[name]);
  const missing = pinningSettings
    .filter((name) => wanted[name] && isMissing(name))
    .map((name) => `\n  ${name}=${wanted[name]}`);
  if (region !== undefined && ["off", "report"].includes(own.AGENTMATIC_OUTBOUND_GUARD ?? ""))
    missing.push("\n  AGENTMATIC_OUTBOUND_GUARD=enforce");
  if (missing.length === 0) return;
  const advice = `Set these variables in it:${missing.join("")}`;
  if (region !== undefined)
    throw new AgentmaticError(
      "FailedPrecondition",
      `--region: your ${envFile} would leave the project unpinned. ${advice}`,
    );
  console.warn(`Your ${envFile} lacks the privacy settings of a new project. ${advice}`);
}
