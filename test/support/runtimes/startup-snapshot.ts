/**
 * A Node that is built as a shared library, as conda-forge's is, has no startup snapshot. It compiles its own modules in every
 * process and thread, which takes a quarter of a worker's start. A snapshot of an empty script contains them.
 */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, renameSync, statSync } from "node:fs";
import { devNull } from "node:os";
import { join } from "node:path";
import { root } from "../imports.ts";

/** Returns the flags that start this Node from a snapshot, or none if it has one built in. Use them with no V8 flag. */
export function snapshotFlags(): string[] {
  if (process.features.cached_builtins) return [];
  const folder = join(root, ".agentmatic");
  const file = join(folder, `node-${process.version}-${statSync(process.execPath).size}.snapshot`);
  if (!existsSync(file)) {
    mkdirSync(folder, { recursive: true });
    // Another test process may be reading or building the same file.
    const draft = `${file}.${process.pid}`;
    execFileSync(process.execPath, ["--snapshot-blob", draft, "--build-snapshot", devNull], { env: {} });
    renameSync(draft, file);
  }
  return [`--snapshot-blob=${file}`];
}
