/** `init` never edits a project's own `.env`, so the template's privacy settings do not apply there. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { AgentmaticError } from "../../src/errors.ts";

const privacySetting = /^(AGENTMATIC_(?:OUTBOUND_GUARD|MEMORY_SCOPE|REGION|RESIDENCY))=.*/gm;

/**
 * Warns about the privacy settings of `template` that an existing `.env` lacks.
 *
 * @throws `FailedPrecondition` instead if the project was to be pinned to `region`.
 */
export function checkKeptSettings(folder: string, template: string, region: string | undefined): void {
  const path = join(folder, ".env");
  if (!existsSync(path)) return;
  const own = readFileSync(path, "utf8");
  const missing = [...template.matchAll(privacySetting)]
    .filter(([, name]) => !new RegExp(`^\\s*(export\\s+)?${name}\\s*[=:]`, "m").test(own))
    .map(([line]) => `\n  ${line}`);
  if (missing.length === 0) return;
  const advice = `Add these lines to it:${missing.join("")}`;
  if (region !== undefined)
    throw new AgentmaticError("FailedPrecondition", `--region: your .env would leave the project unpinned. ${advice}`);
  console.warn(`Your .env lacks the privacy settings of a new project. ${advice}`);
}
