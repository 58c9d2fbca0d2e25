/**
 * Finds a process that froze while holding the write lock and blocks all writers (P20 in docs/internals/protocol.md).
 * The supervisor must kill it to release the lock. A frozen process without the lock is harmless, and is fenced out
 * when it resumes.
 */
import { readdir, readFile, readlink, realpath, stat } from "node:fs/promises";
import { type Clock, sleep, systemPorts, type Timers } from "../../src/ports.ts";
import { type Database, openDatabase } from "./connection/driver.ts";
import { isBusy, toSaverError } from "./connection/errors.ts";

const pollIntervalMs = 20;
/** Caps the time counted between two polls, since a longer gap means that this process or the machine was paused. */
const maxPollGapMs = 100;

/** Configures the detection of processes that are stuck while holding the database lock. */
export interface LockWatch {
  /** How long the lock must be held continuously to count as stuck. */
  readonly forMs: number;
  readonly ports?: { readonly clock: Clock; readonly timers: Timers };
}

/**
 * Returns true if the write lock was held for `forMs` with no commit. Busy but healthy writers give false as soon as
 * one commits.
 *
 * @throws `Unavailable` if the file cannot be opened.
 */
export async function writeLockHeld(path: string, { forMs, ports = systemPorts }: LockWatch): Promise<boolean> {
  const { clock, timers } = ports;
  try {
    const db = await openDatabase(path);
    try {
      db.exec("PRAGMA busy_timeout = 0");
      const before = dataVersion(db);
      let lastPollMs = clock.monotonicMs();
      for (let heldMs = 0; ; ) {
        if (isFree(db) || dataVersion(db) !== before) return false;
        const now = clock.monotonicMs();
        heldMs += Math.min(now - lastPollMs, maxPollGapMs);
        lastPollMs = now;
        if (heldMs >= forMs) return true;
        await sleep(timers, pollIntervalMs);
      }
    } finally {
      db.close();
    }
  } catch (error) {
    throw toSaverError(path, error);
  }
}

/** Changes whenever another connection commits (https://www.sqlite.org/pragma.html#pragma_data_version). */
function dataVersion(db: Database): unknown {
  try {
    return db.prepare<{ data_version: number }>("PRAGMA data_version").get()?.data_version;
  } catch (error) {
    if (isBusy(error)) return undefined;
    throw error;
  }
}

function isFree(db: Database): boolean {
  try {
    db.exec("BEGIN IMMEDIATE");
  } catch (error) {
    if (isBusy(error)) return false;
    throw error;
  }
  db.exec("ROLLBACK");
  return true;
}

/**
 * Returns the PID holding the write lock, if any, from /proc/locks. The list is empty on systems other than Linux, or
 * if the holder is not visible to this user.
 */
export async function lockHolders(path: string): Promise<number[]> {
  const locks = await readFile("/proc/locks", "utf8").catch(() => "");
  if (locks === "") return [];
  const file = await realpath(path).catch(() => path);
  const holders = new Set<number>();
  for (const { name, ranges } of lockBytes(file)) {
    const inode = await inodeOf(name);
    if (inode === undefined) continue;
    for (const lock of parseLocks(locks)) {
      if (lock.inode !== inode || !ranges.some(([first, last]) => lock.first <= last && lock.last >= first)) continue;
      // Inode numbers are only unique within a device, and file systems disagree on how /proc/locks names theirs.
      if (!holders.has(lock.pid) && (await hasOpen(lock.pid, name))) holders.add(lock.pid);
    }
  }
  return [...holders];
}

/**
 * Returns the PIDs in `candidatePids` that held the write lock for `forMs` without committing. If the system does not report
 * lock holders, the list is empty; use `writeLockHeld` there.
 */
export async function stuckHolders(path: string, candidatePids: Iterable<number>, watch: LockWatch): Promise<number[]> {
  const before = new Set(await lockHolders(path));
  if (!(await writeLockHeld(path, watch))) return [];
  const candidates = new Set(candidatePids);
  return (await lockHolders(path)).filter((pid) => before.has(pid) && candidates.has(pid));
}

/**
 * The byte ranges that a writer locks exclusively (https://www.sqlite.org/walformat.html, "WAL Locks"). In the -shm
 * file, 120 is for writing, 122 for recovery and 128 for initialization. The database's lock bytes at 0x40000000 are
 * used when the journal mode changes or the last connection closes.
 */
function lockBytes(file: string): { name: string; ranges: [number, number][] }[] {
  return [
    {
      name: `${file}-shm`,
      ranges: [
        [120, 120],
        [122, 122],
        [128, 128],
      ],
    },
    { name: file, ranges: [[0x40000000, 0x40000000 + 511]] },
  ];
}

interface Lock {
  readonly pid: number;
  readonly inode: string;
  readonly first: number;
  readonly last: number;
}

/** Exclusive POSIX locks that are held, not waited for: `7: POSIX  ADVISORY  WRITE 4711 fe:00:1234 120 120`. */
function parseLocks(text: string): Lock[] {
  const locks: Lock[] = [];
  for (const [, pid, inode, first, last] of text.matchAll(
    /^\d+: POSIX +\w+ +WRITE +(\d+) +[0-9a-f]+:[0-9a-f]+:(\d+) +(\d+) +(\d+|EOF)$/gm,
  )) {
    if (Number(pid) > 0) {
      locks.push({
        pid: Number(pid),
        inode: inode!,
        first: Number(first),
        last: last === "EOF" ? Number.POSITIVE_INFINITY : Number(last),
      });
    }
  }
  return locks;
}

/** Uses `stat`, because opening and closing the file would drop this process's own POSIX locks on it. */
async function inodeOf(name: string): Promise<string | undefined> {
  return stat(name, { bigint: true }).then(
    ({ ino }) => ino.toString(),
    () => undefined,
  );
}

async function hasOpen(pid: number, name: string): Promise<boolean> {
  const folder = `/proc/${pid}/fd`;
  const descriptors = await readdir(folder).catch(() => []);
  for (const descriptor of descriptors) {
    if ((await readlink(`${folder}/${descriptor}`).catch(() => "")) === name) return true;
  }
  return false;
}
