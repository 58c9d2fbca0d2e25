import { describe, expect, it } from "vitest";
import { DiskLog, type RecoveredLog } from "../../../../../src/cluster/peer/log/disk-log.ts";
import type { Entry, HardState, Snapshot } from "../../../../../src/cluster/raft/types.ts";
import { silentLogger } from "../../../../../src/ports.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { TestDisk } from "../simulated-disk.ts";

const conf = { voters: [1, 2, 3], outgoing: [], learners: [4], learnersNext: [], autoLeave: false };

function entry(index: number, term: number, text = `entry ${index} of ${term}`): Entry {
  return { index, term, type: "normal", data: new TextEncoder().encode(text) };
}

function snapshotAt(index: number, term: number): Snapshot {
  return { index, term, conf, data: new TextEncoder().encode(`all up to ${index}`) };
}

/** A log operation and the state that recovery must find after it. */
interface Step {
  do(log: DiskLog): Promise<void>;
  readonly after: RecoveredLog;
}

const emptyLog: RecoveredLog = { hardState: { term: 0, vote: 0, commit: 0 }, snapshot: undefined, entries: [] };
const hardStateOf = (term: number, vote: number, commit: number): HardState => ({ term, vote, commit });

/** Covers terms, votes, entries, a conflict, a membership change, compaction, a leader's snapshot and later entries. */
function scenario(): readonly Step[] {
  const steps: Step[] = [];
  let now = emptyLog;
  const add = (change: Partial<RecoveredLog>, act: (log: DiskLog) => Promise<void>) => {
    now = { ...now, ...change };
    steps.push({ do: act, after: now });
  };
  const write = (hardState: HardState | undefined, entries: readonly Entry[]) => {
    const [first] = entries;
    const retained = first ? now.entries.filter(({ index }) => index < first.index) : now.entries;
    const change = { entries: [...retained, ...entries], ...(hardState && { hardState }) };
    add(change, (log) => log.write({ hardState, entries }));
  };
  const change = { transition: "joint-implicit", steps: [{ type: "add-learner", id: 4 }] } as const;
  write(hardStateOf(1, 2, 0), []);
  write(undefined, [entry(1, 1), entry(2, 1), entry(3, 1)]);
  write(hardStateOf(2, 0, 1), [entry(3, 2), { index: 4, term: 2, type: "conf-change", change }]);
  add({ snapshot: snapshotAt(3, 2), entries: now.entries.filter(({ index }) => index > 3) }, (log) =>
    log.compact(snapshotAt(3, 2)),
  );
  write(hardStateOf(3, 3, 4), [entry(5, 3)]);
  add({ snapshot: snapshotAt(90, 7), hardState: hardStateOf(7, 0, 90), entries: [] }, (log) =>
    log.install(snapshotAt(90, 7), hardStateOf(7, 0, 90), []),
  );
  write(undefined, [entry(91, 7), entry(92, 7)]);
  return steps;
}

async function load(disk: TestDisk): Promise<RecoveredLog> {
  const { log, stored } = await DiskLog.open(disk.open(), silentLogger);
  await log.close();
  return stored;
}

/** Runs the scenario on a disk that crashes at operation `at`. Returns the number of acknowledged steps. */
async function runUntilCrash(disk: TestDisk, at: number, part: number, segmentBytes: number): Promise<number> {
  const { log } = await DiskLog.open(disk.open(), silentLogger, { segmentBytes, snapshotBytes: 1 });
  disk.crash = { at, part };
  let done = 0;
  for (const step of scenario()) {
    const ended = await Promise.race([step.do(log).then(() => true), waitForCrash(disk)]);
    if (!ended) return done;
    done++;
  }
  return done;
}

async function waitForCrash(disk: TestDisk): Promise<false> {
  while (!disk.isOff) await new Promise((resolve) => setImmediate(resolve));
  return false;
}

describe("DiskLog", () => {
  it("recovers what was written", async () => {
    const disk = new TestDisk();
    expect(await load(disk)).toEqual(emptyLog);
    for (const { do: act, after } of scenario()) {
      const { log } = await DiskLog.open(disk.open(), silentLogger);
      await act(log);
      await log.close();
      expect(await load(disk)).toEqual(after);
    }
  });

  it.each([
    ["one segment", 10_000],
    ["many segments", 100],
  ])(
    "recovers every acknowledged write and no partial one after a crash at any point (%s)",
    async (_, segmentBytes) => {
      const intact = new TestDisk();
      await runUntilCrash(intact, Number.POSITIVE_INFINITY, 1, segmentBytes);
      const states = [emptyLog, ...scenario().map(({ after }) => after)];
      expect(intact.operations.length).toBeGreaterThan(10);
      for (let at = 1; at <= intact.operations.length; at++) {
        for (const part of [0, 0.1, 0.5, 0.99, 1]) {
          const disk = new TestDisk();
          const done = await runUntilCrash(disk, at, part, segmentBytes);
          const stored = await load(disk);
          const allowed = [states[done], states[done + 1]];
          const label = `${intact.operations[at - 1]} (${at}, ${part})`;
          expect(
            allowed.map((state) => JSON.stringify(state)),
            label,
          ).toContain(JSON.stringify(stored));
          // The recovered log must accept further writes.
          const { log } = await DiskLog.open(disk.open(), silentLogger);
          const next = (stored.entries.at(-1)?.index ?? stored.snapshot?.index ?? 0) + 1;
          await log.write({ hardState: hardStateOf(9, 1, 0), entries: [entry(next, 9)] });
          await log.close();
          expect((await load(disk)).entries.at(-1), label).toEqual(entry(next, 9));
        }
      }
    },
  );

  it("loses only the last write when that write is truncated at any byte", async () => {
    const disk = new TestDisk();
    const { log } = await DiskLog.open(disk.open(), silentLogger);
    await log.write({ hardState: hardStateOf(1, 1, 0), entries: [entry(1, 1)] });
    const before = disk.files.get(firstSegment(disk))!.length;
    await log.write({ entries: [entry(2, 1), entry(3, 1)] });
    const bytes = disk.files.get(firstSegment(disk))!;
    for (let length = before; length < bytes.length; length++) {
      disk.files.set(firstSegment(disk), bytes.slice(0, length));
      const { logger, lines } = virtualPorts();
      const { stored } = await DiskLog.open(disk.open(), logger);
      expect(stored.entries, `${length} bytes`).toEqual([entry(1, 1)]);
      expect(lines.filter(({ level }) => level === "warn")).toHaveLength(length === before ? 0 : 1);
    }
  });

  it("rejects a corrupt byte that precedes intact records", async () => {
    const disk = new TestDisk();
    const { log } = await DiskLog.open(disk.open(), silentLogger);
    await log.write({ hardState: hardStateOf(1, 1, 0), entries: [entry(1, 1)] });
    const before = disk.files.get(firstSegment(disk))!.length;
    await log.write({ entries: [entry(2, 1)] });
    const bytes = disk.files.get(firstSegment(disk))!;
    for (let at = 0; at < before; at++) {
      const damaged = bytes.slice();
      damaged[at] = damaged[at]! ^ 0x10;
      disk.files.set(firstSegment(disk), damaged);
      await expect(load(disk), `byte ${at}`).rejects.toThrow(
        errorWith("DataLoss", {}, firstSegment(disk), "agentmatic peers remove"),
      );
    }
  });

  it("rejects a log with a missing record or segment", async () => {
    const disk = new TestDisk();
    const { log } = await DiskLog.open(disk.open(), silentLogger);
    const sizes: number[] = [];
    for (let index = 1; index <= 3; index++) {
      await log.write({ entries: [entry(index, 1)] });
      sizes.push(disk.files.get(firstSegment(disk))!.length);
    }
    const bytes = disk.files.get(firstSegment(disk))!;
    const hole = [...bytes.slice(0, sizes[0]), ...bytes.slice(sizes[1])];
    disk.files.set(firstSegment(disk), Uint8Array.from(hole));
    await expect(load(disk)).rejects.toThrow(errorWith("DataLoss", {}, firstSegment(disk), sizes[0]!));

    const parts = await writeSegments(4);
    const names = [...parts.files.keys()].sort();
    parts.files.delete(names[1]!);
    await expect(load(parts)).rejects.toThrow(errorWith("DataLoss", {}, names[2]!));
    const first = await writeSegments(4);
    first.files.delete(names[0]!);
    await expect(load(first)).rejects.toThrow(errorWith("DataLoss", { reason: "snapshot-missing" }));
  });

  it("deletes the segments that a snapshot covers", async () => {
    const disk = await writeSegments(5);
    expect(disk.files.size).toBe(5);
    const { log, stored } = await DiskLog.open(disk.open(), silentLogger);
    const { index, term } = stored.entries.at(-3)!;
    await log.compact(snapshotAt(index, term));
    expect([...disk.files.keys()].filter((name) => name.startsWith("log-"))).toHaveLength(2);
    expect((await load(disk)).entries.map((recovered) => recovered.index)).toEqual([index + 1, index + 2]);
  });

  it("reports a newer record format as Unsupported, not as corruption", async () => {
    const disk = new TestDisk();
    const { log } = await DiskLog.open(disk.open(), silentLogger);
    await log.write({ entries: [entry(1, 1)] });
    await log.close();
    const { frameRecord } = await import("../../../../../src/cluster/peer/log/record-framing.ts");
    disk.files.set(firstSegment(disk), frameRecord(Uint8Array.of(2, 0, 0, 0), 0).bytes);
    await expect(load(disk)).rejects.toMatchObject({ code: "Unsupported" });
  });
});

function firstSegment(disk: TestDisk): string {
  return [...disk.files.keys()].find((name) => name.startsWith("log-"))!;
}

/** Writes a log of `count` segments with one entry each. */
async function writeSegments(count: number): Promise<TestDisk> {
  const disk = new TestDisk();
  const { log } = await DiskLog.open(disk.open(), silentLogger, { segmentBytes: 1, snapshotBytes: 1 });
  for (let index = 1; index <= count; index++) await log.write({ entries: [entry(index, 1)] });
  await log.close();
  return disk;
}
