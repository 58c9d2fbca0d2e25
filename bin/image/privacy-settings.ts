/** An image has no environment files, but without these variables it would silently protect less than the project does. */
import { statSync } from "node:fs";
import { basename, join } from "node:path";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { parseEnvFile } from "../settings/parse-env-file.ts";

/** Only such values are copied, so no secret or Dockerfile syntax can be. */
const copiedValues: Readonly<Record<string, RegExp>> = {
  AGENTMATIC_OUTBOUND_GUARD: /^(pinned|enforce|report)$/,
  AGENTMATIC_MEMORY_SCOPE: /^(tenant|user)$/,
  AGENTMATIC_RESIDENCY: /^[\w.,-]+$/,
};

/** Returns `NAME=value` for each. A later file overrides an earlier one, and a fresh checkout has only `.env.example`. */
export function readPrivacySettings(folder: string, envFiles: readonly string[]): string[] {
  const isFile = (path: string) => statSync(path, { throwIfNoEntry: false })?.isFile();
  const files = envFiles.some(isFile) ? envFiles : [join(folder, ".env.example")];
  const variables = Object.assign(
    {},
    ...files.filter(isFile).map((path) => parseEnvFile(readTextFile(path), basename(path)).variables),
  );
  return Object.entries(copiedValues).flatMap(([name, pattern]) => {
    const value = String(variables[name] ?? "").replaceAll(" ", "");
    return pattern.test(value) ? `${name}=${value}` : [];
  });
}
