/**
 * A child process for the SQLite tests. It prints synchronously, so that no output is lost when it is killed.
 *
 * - `write PATH NAME [pause-at N]` commits in a loop and prints `ack ID`, or `inside ID` when it pauses.
 * - `race PATH NAME ROUNDS RACERS [unfenced]` competes for one thread and prints `round N won|CODE EPOCH`.
 * - `check PATH NAME` claims, writes, commits and reads, and prints `read JSON`.
 * - `idle PATH NAME` claims a thread, prints `idle` and commits on SIGUSR2.
 */
import { writeSync } from "node:fs";
import process from "node:process";
import { setTimeout as delay } from "node:timers/promises";
import { SqliteSaver, type SqliteSaverOptions } from "../../../../adapters/sqlite/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import type { RunSpec } from "../../../../src/run/run-record.ts";
import type { Claim, Commit, Fence } from "../../../../src/storage/checkpoint/saver.ts";

const [, , mode = "", path = "", name = "", ...rest] = process.argv;

if (mode === "write") await write(rest[0] === "pause-at" ? Number(rest[1]) : undefined);
else if (mode === "race") await race(Number(rest[0]), Number(rest[1]), rest[2] === "unfenced");
else if (mode === "check") await check();
else if (mode === "idle") await idle();
else throw new Error(`unknown mode ${mode}`);

async function write(pauseAt: number | undefined): Promise<void> {
  let inside = "";
  const store = await open({ inTransaction: () => inside !== "" && pause(inside) });
  const { fence } = await claimThread(store, name);
  let head: string | null = null;
  for (let seq = 1; ; seq++) {
    const commitId: string = `${name}-${seq}`;
    inside = seq === pauseAt ? commitId : "";
    const [result] = await store.commit([commitOf(fence, head, commitId, seq)]);
    if (!result?.ok) throw result?.error;
    printLine(`ack ${commitId}`);
    head = commitId;
  }
}

/** Blocks just before COMMIT, so that the test can freeze this process while it holds the write lock. */
function pause(commitId: string): void {
  printLine(`inside ${commitId}`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60_000);
}

async function race(rounds: number, racers: number, unfenced: boolean): Promise<void> {
  const store = await open({ unsafeWithoutFence: unfenced });
  const spec = specOf("race");
  await store.admit({ spec, coordinator: null, whenBusy: "reject" });
  for (let round = 1; round <= rounds; round++) {
    await waitAtBarrier(store, racers);
    const { commitId: expectedHead = null } = (await store.head("race")) ?? {};
    await waitAtBarrier(store, racers);
    const claim = {
      threadId: "race",
      runId: spec.runId,
      attempt: 1,
      owner: name,
      nonce: `${name}-${round}`.padEnd(22, "-"),
    };
    const { fence } = await store.claim(claim);
    const [result] = await store.commit([commitOf(fence, expectedHead, `${round}-${name}`, round)]);
    printLine(`round ${round} ${result?.ok ? "won" : result?.error.code} ${fence.epoch}`);
  }
  await store.close();
}

/** Waits for all racers to reach this point, using their heartbeat counters. */
async function waitAtBarrier(store: SqliteSaver, racers: number): Promise<void> {
  const ownBeat = await store.beat(name);
  for (;;) {
    const members = await store.members();
    if (members.length === racers && members.every(({ beat }) => beat >= ownBeat)) return;
    await delay(1);
  }
}

async function check(): Promise<void> {
  const store = await open({});
  const { fence, record } = await claimThread(store, name);
  const first = commitOf(fence, null, `${name}-1`, 1);
  const write = { ns: "", checkpointId: `${name}-1`, kind: "done" } as const;
  const written = await store.putWrites([
    { fence, writes: [{ ...write, taskId: "\u{1F600}", path: "b", data: new Uint8Array() }] },
    { fence, writes: [{ ...write, taskId: "\uFFFD", path: "b", data: new Uint8Array([0, 255]) }] },
    {
      fence: { ...fence, nonce: "another" },
      writes: [{ ...write, taskId: "late", path: "a", data: new Uint8Array(1) }],
    },
  ]);
  const committed = await store.commit([first, first, commitOf(fence, `${name}-1`, `${name}-2`, 2)]);
  const results = [...written, ...committed].map((result) => (result.ok ? "ok" : result.error.code));
  const read = await store.get(name, "", `${name}-1`);
  const again = await store.get(name, "");
  printLine(`read ${JSON.stringify({ results, base: record.state.base, epoch: fence.epoch, read, again })}`);
  await store.close();
}

async function idle(): Promise<void> {
  const store = await open({});
  const { fence } = await claimThread(store, name);
  process.on("SIGUSR2", async () => {
    const [result] = await store.commit([commitOf(fence, null, `${name}-1`, 1)]);
    printLine(`late ${result?.ok ? "ok" : result?.error.code}`);
  });
  setInterval(() => {}, 60_000);
  printLine("idle");
}

async function open(options: Partial<SqliteSaverOptions>): Promise<SqliteSaver> {
  const store = new SqliteSaver({ path, ...options });
  await store.setup();
  return store;
}

async function claimThread(store: SqliteSaver, threadId: string): Promise<Claim> {
  const spec = specOf(threadId);
  await store.admit({ spec, coordinator: null, whenBusy: "reject" });
  return store.claim({ threadId, runId: spec.runId, attempt: 1, owner: name, nonce: `${name}`.padEnd(22, "-") });
}

function specOf(threadId: string): RunSpec {
  return {
    runId: `run-${threadId}`,
    threadId,
    kind: "input",
    graph: { name: "test", version: "1" },
    input: new Uint8Array([1]),
    inputHash: "same",
    correlationId: "test",
    maxSteps: 1_000_000,
    maxAttempts: 3,
    createdAtMs: 0,
  };
}

function commitOf(fence: Fence, expectedHead: string | null, commitId: string, seq: number): Commit {
  return {
    fence,
    expectedHead,
    commitId,
    seq,
    checkpoint: {
      ns: "",
      checkpointId: commitId,
      parentId: expectedHead,
      runId: `run-${fence.threadId}`,
      step: seq,
      versions: { value: seq },
      values: { value: new TextEncoder().encode(commitId) },
      body: new Uint8Array(),
    },
  };
}

/** The pipe does not block, and is full whenever the test is slow to read it. */
function printLine(line: string): void {
  for (;;) {
    try {
      writeSync(1, `${line}\n`);
      return;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EAGAIN") throw error;
    }
  }
}

// Prints the code of an unexpected error, so that the test's failure shows it.
process.on("unhandledRejection", (error) => {
  writeSync(2, `failed ${error instanceof AgentmaticError ? error.code : ""} ${String(error)}\n`);
  process.exit(1);
});
