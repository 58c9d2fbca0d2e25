/** Loads environment variables from `.env` files. */
import { readFileSync } from "node:fs";
import { relative, resolve } from "node:path";
import process from "node:process";
import { Option } from "commander";
import { decodeText, readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import { listEnvironmentNames } from "../../src/util/optional-runtime-apis.ts";
import { type Assignment, checkForBlankOverrides, checkForConflicts } from "../settings/conflicting-settings.ts";
import { describeUnknownName, listAssignments, parseEnvFile } from "../settings/parse-env-file.ts";
import { findIntendedName } from "../settings/variable-names.ts";
import { unloadBunEnvFiles } from "./bun-env-files.ts";

type Variables = Record<string, string | undefined>;

interface LoadedFile {
  readonly variables: Readonly<Variables>;
  readonly assignments: readonly Assignment[];
}

/** The variables whose current value comes from `./.env`. */
const dotEnvNames = new Set<string>();
/** The variables whose current value comes from the `env` of langgraph.json. */
const projectEnvNames = new Set<string>();
/** What `./.env` and the files of `--env-file` assign to our settings. */
let loadedAssignments: Readonly<Record<"dotEnv" | "named", readonly Assignment[]>> = { dotEnv: [], named: [] };
/** The warnings printed so far. A file may be both `./.env` and the `env` of langgraph.json. */
const warnings = new Set<string>();

export function envFileOption(): Option {
  return new Option("--env-file <file>", "load variables from this file in addition to .env; repeatable").argParser(
    (file: string, previous: readonly string[] = []) => [...previous, file],
  );
}

/**
 * Loads `./.env`, if there is one, and then `files`. A later file overrides an earlier one, and the real environment
 * overrides them all. Throws `InvalidArgument` if one of `files` cannot be read, if a file would lose a part of a setting,
 * if two lines disagree on a protective setting, or if the real environment empties one.
 */
export function loadEnvFiles(
  files: readonly string[] = [],
  { dotEnv = true, isBackend = false }: { dotEnv?: boolean; isBackend?: boolean } = {},
): void {
  // A backend keeps the variables from Bun's other env files, such as `.env.local`, because its code may rely on them.
  if (dotEnv) unloadBunEnvFiles({ allFiles: !isBackend });
  const defaults = loadFile(".env", dotEnv ? readDotEnvText() : "");
  const extras = files.map(readEnvFile);
  loadedAssignments = { dotEnv: defaults.assignments, named: extras.flatMap((file) => file.assignments) };
  const assignments = [...loadedAssignments.dotEnv, ...loadedAssignments.named];
  checkForConflicts(assignments);
  checkForBlankOverrides(assignments, process.env);
  const named: Variables = Object.assign({}, ...extras.map((file) => file.variables));
  const loaded = { ...defaults.variables, ...named };
  // Only near misses count here, because Kubernetes adds variables that start with the name of each service.
  for (const name of listEnvironmentNames())
    if (!(name in loaded) && findIntendedName(name)) warn(describeUnknownName(name));
  for (const [name, value] of Object.entries(loaded)) {
    if (process.env[name] !== undefined) continue;
    process.env[name] = value;
    if (!(name in named)) dotEnvNames.add(name);
  }
}

/**
 * Applies the `env` of langgraph.json, which overrides `./.env` but not the real environment or `--env-file`. Throws
 * `InvalidArgument` if it names a file that cannot be read, or disagrees with the other files on a protective setting.
 */
export function applyProjectEnv(source: string | Readonly<Variables>): void {
  const project = typeof source === "string" ? readEnvFile(source) : loadInlineVariables(source);
  // The same file may have been edited since it was loaded as `./.env`.
  const isDotEnv = typeof source === "string" && resolve(source) === resolve(".env");
  checkForConflicts([
    ...(isDotEnv ? [] : loadedAssignments.dotEnv),
    ...project.assignments,
    ...loadedAssignments.named,
  ]);
  checkForBlankOverrides(project.assignments, process.env);
  for (const [name, value] of Object.entries(project.variables)) {
    if (process.env[name] !== undefined && !dotEnvNames.delete(name)) continue;
    process.env[name] = value;
    projectEnvNames.add(name);
  }
}

/** Whether the value comes from `./.env` or langgraph.json, which the project's own application reads too. */
export function isSetByProject(name: string): boolean {
  return projectEnvNames.has(name) || isSetByDotEnv(name);
}

/** Compares values, because `node --env-file` and task runners load `./.env` into the real environment. */
export function isSetByDotEnv(name: string): boolean {
  return process.env[name] !== undefined && process.env[name] === readDotEnv()[name];
}

export function readDotEnv(): Variables {
  return parseEnvFile(readDotEnvText()).variables;
}

function readDotEnvText(): string {
  return decodeText(readDotEnvBytes(), ".env");
}

function readDotEnvBytes(): Uint8Array {
  try {
    return readFileSync(".env");
  } catch {
    // The file is optional. It may also be a Python virtual environment, another user's, or outside Deno's permissions.
    return new Uint8Array();
  }
}

function readEnvFile(path: string): LoadedFile {
  return loadFile(relative(".", path), readTextFile(path, "--env-file"));
}

function loadFile(file: string, text: string): LoadedFile {
  const { variables, problems } = parseEnvFile(text, file);
  for (const problem of problems) warn(`${file}, ${problem}`);
  return { variables, assignments: listAssignments(text, file) };
}

function loadInlineVariables(variables: Readonly<Variables>): LoadedFile {
  for (const name of Object.keys(variables))
    if (findIntendedName(name)) warn(`langgraph.json: ${describeUnknownName(name)}`);
  const location = 'the "env" of langgraph.json';
  const assignments = Object.entries(variables).map(([name, value]) => ({ name, value: String(value), location }));
  return { variables, assignments };
}

/** A child process stays silent, because its parent has read the same files. */
function warn(message: string): void {
  if (warnings.has(message) || process.env.AGENTMATIC_PARENT_TOKEN || process.env.AGENTMATIC_PROCESS) return;
  warnings.add(message);
  process.stderr.write(escapeControls(`warning: ${message}\n`));
}
