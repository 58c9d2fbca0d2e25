/** Loads environment variables from `.env` files. */
import { statSync } from "node:fs";
import process from "node:process";
import { parseEnv } from "node:util";
import { Option } from "commander";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { redactIfSecret } from "../../adapters/host/config/redact-error-values.ts";
import { invalid } from "../../src/errors.ts";

type Variables = Record<string, string | undefined>;

/** The variables whose current value comes from `./.env`. */
const dotEnvNames = new Set<string>();

export function envFileOption(): Option {
  return new Option("--env-file <file>", "load variables from this file in addition to .env; repeatable").argParser(
    (file: string, previous: readonly string[] = []) => [...previous, file],
  );
}

/**
 * Loads `./.env`, if there is one, and then `files`. A later file overrides an earlier one, and the real environment
 * overrides them all. Throws `InvalidArgument` if one of `files` cannot be read.
 */
export function loadEnvFiles(files: readonly string[] = [], { dotEnv = true }: { dotEnv?: boolean } = {}): void {
  const defaults = dotEnv ? readDotEnv() : {};
  const named: Variables = Object.assign({}, ...files.map(readEnvFile));
  for (const [name, value] of Object.entries({ ...defaults, ...named })) {
    // Bun loads .env before any code runs, which makes its values look like the real environment.
    const isFromDotEnv = "Bun" in globalThis && process.env[name] === defaults[name];
    if (process.env[name] !== undefined && !isFromDotEnv) continue;
    process.env[name] = value;
    if (!(name in named)) dotEnvNames.add(name);
  }
}

/**
 * Applies the `env` of langgraph.json, which overrides `./.env` but not the real environment or `--env-file`. Throws
 * `InvalidArgument` if it names a file that cannot be read.
 */
export function applyProjectEnv(source: string | Readonly<Variables>): void {
  for (const [name, value] of Object.entries(typeof source === "string" ? readEnvFile(source) : source)) {
    if (process.env[name] === undefined || dotEnvNames.delete(name)) process.env[name] = value;
  }
}

/** Compares values, because Bun, `node --env-file` and task runners load `./.env` into the real environment. */
export function isSetByDotEnv(name: string): boolean {
  return process.env[name] !== undefined && process.env[name] === readDotEnv()[name];
}

export function readDotEnv(): Variables {
  try {
    // In a Python project, .env is often a virtual environment.
    return statSync(".env").isDirectory() ? {} : readEnvFile(".env");
  } catch {
    // The file is optional, and may belong to another user or lie outside Deno's permissions.
    return {};
  }
}

function readEnvFile(file: string): Variables {
  try {
    return parseEnv(readTextFile(file));
  } catch {
    throw invalid("--env-file", `${redactIfSecret(file)} cannot be read; check the path and file permissions`);
  }
}
