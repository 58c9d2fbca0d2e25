/**
 * Prevents two processes from writing the same Raft log. No file lock works on all runtimes, so a lock file names the
 * owner. The owner rechecks the file periodically, because a process in another container cannot tell that it is alive.
 */
import { readFileSync } from "node:fs";
import { unlink, writeFile } from "node:fs/promises";
import { hostname } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";

export const lockName = "lock";
const checkIntervalMs = 1000;

export interface DirectoryLock {
  /** Throws `FailedPrecondition` once another process has taken the folder. */
  check(): void;
  release(): Promise<void>;
}

/** Takes the lock. Throws `FailedPrecondition` if a running process holds it. */
export async function lockDirectory(root: string, { clock, ids }: Ports): Promise<DirectoryLock> {
  const file = join(root, lockName);
  const [pid = "", started, host] = read(file).split(" ");
  // A restarted process can have its predecessor's PID, as PID 1 in a container always does.
  const isIdentifiable = started !== unknown || pid !== String(process.pid);
  if (host === hostname() && isIdentifiable && started === processStartTime(pid) && isAlive(Number(pid))) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `${root} is in use by process ${pid}. Give each peer its own data directory.`,
    );
  }
  const ownerRecord = `${process.pid} ${processStartTime(String(process.pid))} ${hostname()} ${ids.next()}`;
  await writeFile(file, ownerRecord, { mode: 0o600 });
  let lastCheckMs = clock.monotonicMs();
  return {
    check() {
      if (clock.monotonicMs() - lastCheckMs < checkIntervalMs) return;
      if (read(file) !== ownerRecord)
        throw new AgentmaticError(
          "FailedPrecondition",
          `Another process has locked ${root}. Give each peer its own data directory.`,
        );
      lastCheckMs = clock.monotonicMs();
    },
    async release() {
      if (read(file) === ownerRecord) await unlink(file);
    },
  };
}

function read(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch {
    return "";
  }
}

const unknown = "-";

/** Returns a process's start time from /proc, if available, to detect PID reuse. */
function processStartTime(pid: string): string {
  // The name in parentheses may have spaces and parentheses of its own.
  const fields = read(`/proc/${pid}/stat`)
    .replace(/^.*\) /s, "")
    .split(" ");
  return fields[19] ?? unknown;
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (thrown) {
    return thrown instanceof Error && "code" in thrown && thrown.code === "EPERM";
  }
}
