/** P6, P7, P20: processes that share a file and race, crash or freeze during commits. */

import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { lockHolders, SqliteSaver, stuckHolders, writeLockHeld } from "../../../../adapters/sqlite/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { type Child, start } from "../../../support/process.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";

const program = bundled("test/integration/conformance/sqlite/child-process.ts");
/** Far above what a healthy commit takes on a busy machine. */
const forMs = 600;
const raceRounds = isLong ? 1_000 : 60;
/** Finding lock holders and frozen processes requires /proc. */
const onLinux = test.runIf(process.platform === "linux");

let folder: string;
let path: string;
let children: Child[];
let store: SqliteSaver;

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-sqlite-"));
  path = join(folder, "store.db");
  children = [];
  store = new SqliteSaver({ path });
});

afterEach(async () => {
  await Promise.all(children.map((child) => child.kill()));
  await store.close();
  await rm(folder, { recursive: true, force: true });
});

async function startChild(mode: string, name: string, ...args: (string | number)[]): Promise<Child> {
  const started = await start(process.execPath, [program, mode, path, name, ...args.map(String)]);
  children.push(started);
  return started;
}

/** Returns the commit IDs that the child has reported as stored. */
function acknowledged({ output }: Child): string[] {
  return [...output.matchAll(/^ack (\S+)$/gm)].map(([, id]) => id!);
}

async function storedIds(threadId: string): Promise<string[]> {
  const ids: string[] = [];
  for (let before: string | undefined; ; before = ids.at(-1)) {
    const page = await store.list({ threadId, limit: 1000, before });
    if (page.length === 0) return ids.reverse();
    for (const { checkpoint } of page) ids.push(checkpoint.checkpointId);
  }
}

/** Acts as a supervisor: kills and returns the given processes that are stuck holding the write lock. */
async function killStuckHolders(among: readonly Child[]): Promise<Child[]> {
  const stuck = await stuckHolders(
    path,
    among.map(({ pid }) => pid),
    { forMs },
  );
  const killed = among.filter(({ pid }) => stuck.includes(pid));
  await Promise.all(killed.map((target) => target.kill()));
  return killed;
}

/** Sends SIGSTOP and waits for it to take effect. */
async function freeze(target: Child): Promise<void> {
  target.signal("SIGSTOP");
  const state = async () => /\) (\w)/.exec(await readFile(`/proc/${target.pid}/stat`, "utf8"))?.[1];
  await until(async () => (await state()) === "T", { what: `process ${target.pid} to stop`, everyMs: 1 });
}

async function waitForProgress(writer: Child): Promise<void> {
  const before = acknowledged(writer).length;
  await until(() => acknowledged(writer).length > before, { what: "another acknowledged commit", timeoutMs: 5_000 });
}

interface Round {
  round: number;
  result: string;
  epoch: number;
}

async function runRace(names: string[], rounds: number, ...flags: string[]): Promise<Map<string, Round[]>> {
  const racers = await Promise.all(names.map((name) => startChild("race", name, rounds, names.length, ...flags)));
  const exits = await Promise.all(racers.map((racer) => racer.exited));
  expect(
    exits.map(({ code }) => code),
    racers.map(({ output }) => output.slice(-500)).join("\n"),
  ).toEqual(names.map(() => 0));
  return new Map(
    racers.map(({ output }, index) => {
      const lines = [...output.matchAll(/^round (\d+) (\S+) (\d+)$/gm)];
      return [
        names[index]!,
        lines.map(([, round, result, epoch]) => ({ round: Number(round), result: result!, epoch: Number(epoch) })),
      ];
    }),
  );
}

test(`P6: stores exactly one winner in each of ${raceRounds} races between three processes`, async () => {
  const rounds = raceRounds;
  const results = await runRace(["a", "b", "c"], rounds);
  const winners: string[] = [];
  const epochs = new Set<number>();
  const losers = new Set<string>();
  for (let round = 1; round <= rounds; round++) {
    for (const [name, rows] of results) {
      const row = rows[round - 1]!;
      expect(row.round).toBe(round);
      epochs.add(row.epoch);
      if (row.result === "won") winners.push(`${round}-${name}`);
      else losers.add(row.result);
    }
  }
  expect(winners).toHaveLength(rounds);
  expect(await storedIds("race")).toEqual(winners);
  expect(epochs.size).toBe(3 * rounds);
  expect([...losers].every((code) => code === "FencedOut" || code === "Conflict")).toBe(true);
  expect((await store.head("race"))?.seq).toBe(rounds);
}, 90_000);

test("P6: races have several winners when fencing is disabled", async () => {
  const results = await runRace(["a", "b"], 30, "unfenced");
  const wins = [...results.values()].flat().filter(({ result }) => result === "won");
  expect(wins.length).toBeGreaterThan(30);
}, 60_000);

test("P7: after SIGKILL the store has every acknowledged commit, and at most one more", async () => {
  for (let round = 0; round < 3; round++) {
    const writer = await startChild("write", `w${round}`);
    const enough = 20 + ((round * 67) % 200);
    await until(() => acknowledged(writer).length >= enough, { what: `${enough} commits`, everyMs: 1 });
    await writer.kill();
    const acknowledgedIds = acknowledged(writer);
    const ids = await storedIds(`w${round}`);
    expect(ids.slice(0, acknowledgedIds.length)).toEqual(acknowledgedIds);
    expect(ids.length - acknowledgedIds.length, `${acknowledgedIds.length} were acknowledged`).toBeLessThanOrEqual(1);
    const newest = await store.get(`w${round}`, "");
    expect(new TextDecoder().decode(newest?.checkpoint.values.value)).toBe(ids.at(-1));
  }
}, 60_000);

onLinux(
  "P20: killing a writer that froze during a commit rolls it back and unblocks the others",
  async () => {
    const [b, c, bystander] = await Promise.all([
      startChild("write", "b"),
      startChild("write", "c"),
      startChild("idle", "d"),
    ]);
    await bystander.line(/^idle$/);
    await freeze(bystander);
    const a = await startChild("write", "a", "pause-at", 10);
    await a.line(/^inside a-10$/);
    await freeze(a);

    // The other writers make no progress while the lock is held.
    expect(await writeLockHeld(path, { forMs })).toBe(true);
    const before = [b, c].map((target) => acknowledged(target).length);
    expect(await writeLockHeld(path, { forMs })).toBe(true);
    expect([b, c].map((target) => acknowledged(target).length)).toEqual(before);
    // Reads are not blocked.
    expect(await storedIds("a")).toHaveLength(9);

    expect(await lockHolders(path)).toEqual([a.pid]);
    // A supervisor that did not start the lock holder kills nothing.
    expect(await killStuckHolders([b, c, bystander])).toEqual([]);
    expect(await killStuckHolders([a, b, c, bystander])).toEqual([a]);

    await Promise.all([waitForProgress(b), waitForProgress(c)]);
    expect(acknowledged(a)).toHaveLength(9);
    expect(await storedIds("a")).toEqual(acknowledged(a));
    expect(bystander.exitStatus).toBeUndefined();
    bystander.signal("SIGCONT");
    bystander.signal("SIGUSR2");
    await bystander.line(/^late ok$/);
  },
  60_000,
);

onLinux(
  "P20: does not report busy writers or a frozen process without the lock as stuck",
  async () => {
    const [b, c, idle] = await Promise.all([
      startChild("write", "b"),
      startChild("write", "c"),
      startChild("idle", "d"),
    ]);
    await idle.line(/^idle$/);
    await freeze(idle);
    for (let poll = 0; poll < 5; poll++) {
      expect(await writeLockHeld(path, { forMs: 2_000 })).toBe(false);
      expect(await killStuckHolders([b, c, idle])).toEqual([]);
      await Promise.all([waitForProgress(b), waitForProgress(c)]);
    }
  },
  60_000,
);

onLinux(
  "P20: kills a randomly frozen writer only if it holds the lock, and the others continue",
  async () => {
    const other = await startChild("write", "other");
    const rounds = isLong ? 8 : 2;
    let killed = 0;
    for (let round = 0; round < rounds; round++) {
      const victim = await startChild("write", `v${round}`);
      const enough = 5 + ((round * 23) % 60);
      await until(() => acknowledged(victim).length >= enough, { what: "the writer's commits", everyMs: 1 });
      await freeze(victim);
      const holdsLock = (await lockHolders(path)).includes(victim.pid);
      const killedNow = await killStuckHolders([victim, other]);
      expect(killedNow).toEqual(holdsLock ? [victim] : []);
      killed += killedNow.length;
      await waitForProgress(other);
      if (killedNow.length === 0) {
        victim.signal("SIGCONT");
        await waitForProgress(victim);
        await victim.kill();
      }
      const acknowledgedIds = acknowledged(victim);
      const ids = await storedIds(`v${round}`);
      expect(ids.slice(0, acknowledgedIds.length)).toEqual(acknowledgedIds);
      expect(ids.length - acknowledgedIds.length).toBeLessThanOrEqual(1);
    }
    console.info(`frozen at random: ${killed} of ${rounds} held the lock and were killed`);
  },
  90_000,
);

test("P20: a lock wait times out as Unavailable without blocking the event loop", async () => {
  const ports = virtualPorts();
  const impatient = new SqliteSaver({ path, busyTimeoutMs: 1_500, ports });
  await impatient.setup();
  const a = await startChild("write", "a", "pause-at", 3);
  await a.line(/^inside a-3$/);
  const startMs = ports.clock.monotonicMs();
  await expect(ports.settle(impatient.beat("me"))).rejects.toMatchObject({ code: "Unavailable" });
  // Virtual time passes only while the saver waits on timers. A wait inside SQLite would not advance it.
  expect(ports.clock.monotonicMs() - startMs).toBeGreaterThanOrEqual(1_500);
  await a.kill();
  expect(await ports.settle(impatient.beat("me"))).toBe(1);
  await impatient.close();
});
