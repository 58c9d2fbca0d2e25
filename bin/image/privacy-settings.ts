/** An image has no environment files, but without these variables it would silently protect less than the project does. */
import { statSync } from "node:fs";
import { basename, join } from "node:path";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { checkForConflicts } from "../settings/conflicting-settings.ts";
import { listAssignments, parseEnvFile } from "../settings/parse-env-file.ts";

/** Only such values are copied, so no secret or Dockerfile syntax can be. */
const copiedValues: Readonly<Record<string, RegExp>> = {
  AGENTMATIC_OUTBOUND_GUARD: /^(pinned|enforce|report)$/,
  AGENTMATIC_MEMORY_SCOPE: /^(tenant|user)$/,
  AGENTMATIC_RESIDENCY: /^[\w.,-]+$/,
};

/** Returns `NAME=value` for each. A fresh checkout has only `.env.example`. Throws `InvalidArgument` if the files disagree. */
export function readPrivacySettings(folder: string, envFiles: readonly string[]): string[] {
  const isFile = (path: string) => statSync(path, { throwIfNoEntry: false })?.isFile();
  const files = envFiles.some(isFile) ? envFiles : [join(folder, ".env.example")];
  const texts = files.filter(isFile).map((path) => [readTextFile(path), basename(path)] as const);
  const variables: Record<string, string> = Object.assign({}, ...texts.map((file) => parseEnvFile(...file).variables));
  checkForConflicts(texts.flatMap((file) => listAssignments(...file)));
  return Object.entries(copiedValues).flatMap(([name, pattern]) => {
    const value = (variables[name] ?? "").replaceAll(" ", "");
    return pattern.test(value) ? `${name}=${value}` : [];
  });
}
