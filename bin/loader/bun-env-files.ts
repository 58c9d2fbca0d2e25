/** Bun loads env files before any code runs, by rules of its own. Its values then look like the real environment. */
import { readFileSync } from "node:fs";
import process from "node:process";
import { parse } from "dotenv";

const modeFiles = ["development", "production", "test"].flatMap((mode) => [`.env.${mode}`, `.env.${mode}.local`]);
/** An escaped dollar sign, `${NAME}`, `${NAME:-default}` or `$NAME`. */
const reference = /\\\$|\$\{(\w*)(?::-([^}]*))?\}|\$(\w+)/g;

/** Unsets the variables that Bun has taken from `.env`, and with `allFiles` those from its other default files. */
export function unloadBunEnvFiles({ allFiles }: { readonly allFiles: boolean }): void {
  if (!("Bun" in globalThis) || process.execArgv.some((flag) => /^--(no-)?env-file/.test(flag))) return;
  // Only Linux exposes the original environment. Elsewhere, a variable whose value equals a file's is assumed to come from that file.
  const real = new Set(readText("/proc/self/environ").match(/(?<=^|\0)[^=\0]+/g));
  const isChild = process.env.AGENTMATIC_PARENT_TOKEN || process.env.AGENTMATIC_PROCESS;
  if (isChild && real.size === 0) return;
  const loaded = (allFiles ? [".env", ".env.local", ...modeFiles] : [".env"])
    .flatMap((file) => Object.entries(parse(readText(file))))
    .filter(([name, written]) => !real.has(name) && [written, expand(written)].includes(process.env[name]!));
  for (const [name] of loaded) delete process.env[name];
}

function expand(value: string): string {
  return value.replace(reference, (match, braced?: string, fallback?: string, bare?: string) =>
    match === "\\$" ? "$" : (process.env[braced ?? bare!] ?? fallback ?? ""),
  );
}

function readText(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
