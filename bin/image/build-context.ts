/**
 * Selects and copies the files of a build context. The build tool gets a copy, because Docker's builders and Podman
 * share no way to add ignore rules, and because local packages can lie outside the project.
 */
import {
  chmodSync,
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  symlinkSync,
} from "node:fs";
import { dirname, join, posix } from "node:path";
import dockerignore from "@balena/dockerignore";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { isCredentialFile, isLocalState } from "./excluded-files.ts";

/** Paths are relative to `folder`, with forward slashes. */
export interface FileSelection {
  readonly folder: string;
  /** Files, symbolic links and empty folders. */
  readonly files: readonly string[];
  /** The files that were left out as credentials. */
  readonly credentials: readonly string[];
}

export interface SelectionRules {
  /** Absolute paths of files that settings name as holding secrets. */
  readonly secretFiles: readonly string[];
  /** Folders whose own ignore files apply too, such as a workspace's members. */
  readonly members?: readonly string[];
  /** Additional .dockerignore lines. */
  readonly patterns?: readonly string[];
}

/** Applies the folder's ignore files, and leaves out local state and credentials that no `!PATH` line names. */
export function selectFiles(folder: string, rules: SelectionRules): FileSelection {
  const { secretFiles, members = [], patterns: extraPatterns = [] } = rules;
  const patterns = [...["", ...members].flatMap((member) => readIgnorePatterns(folder, member)), ...extraPatterns];
  const exceptions = patterns.filter((line) => line.startsWith("!")).map((line) => line.slice(1));
  const matcher = dockerignore.default({ ignorecase: false }).add(patterns);
  const files: string[] = [];
  const credentials: string[] = [];
  const pending = [""];
  for (const parent of pending) {
    const entries = readdirSync(join(folder, parent), { withFileTypes: true });
    if (entries.length === 0 && !matcher.ignores(parent)) files.push(parent);
    for (const entry of entries) {
      const name = posix.join(parent, entry.name);
      const path = join(folder, name);
      const isRequested = exceptions.includes(name);
      if (isLocalState(entry.name) && !isRequested) continue;
      if (entry.isDirectory()) {
        if (!matcher.ignores(name) || exceptions.some((pattern) => mayMatchBelow(pattern, name))) pending.push(name);
      } else if ((entry.isFile() || entry.isSymbolicLink()) && !matcher.ignores(name)) {
        const isSecret = !isRequested && (secretFiles.includes(path) || isCredentialFile(path, name));
        (isSecret ? credentials : files).push(name);
      }
    }
  }
  return { folder, files: files.sort(), credentials: credentials.sort() };
}

/** Copies the selected files and makes them readable by the image's user, whatever the umask. */
export function copyFiles({ folder, files }: FileSelection, target: string): void {
  createFolder(target);
  // The rules are already applied. Applied again, they could hide the packages that were added to the context.
  for (const name of files.filter((file) => !ignoreFiles.includes(file))) {
    const [from, to] = [join(folder, name), join(target, name)];
    const stats = lstatSync(from);
    createFolder(stats.isDirectory() ? to : dirname(to));
    if (stats.isSymbolicLink()) symlinkSync(readlinkSync(from), to);
    if (!stats.isFile()) continue;
    copyFileSync(from, to);
    chmodSync(to, stats.mode & 0o100 ? 0o755 : 0o644);
  }
}

const ignoreFiles = [".dockerignore", ".containerignore"];

function readIgnorePatterns(root: string, member: string): string[] {
  const paths = ignoreFiles.map((name) => join(root, member, name)).filter((path) => existsSync(path));
  const lines = paths.flatMap((path) => readTextFile(path).split("\n")).map((line) => line.trim());
  return lines
    .filter((line) => line !== "" && !line.startsWith("#"))
    .map((line) => (line.startsWith("!") ? "!" : "") + posix.join(".", member, line.replace(/^!\s*/, "")));
}

function mayMatchBelow(pattern: string, folder: string): boolean {
  const [prefix = "", afterWildcard] = pattern.split(/[*?[]/);
  return prefix.startsWith(`${folder}/`) || (afterWildcard !== undefined && folder.startsWith(prefix));
}

function createFolder(path: string): void {
  if (existsSync(path)) return;
  createFolder(dirname(path));
  mkdirSync(path);
  chmodSync(path, 0o755);
}
