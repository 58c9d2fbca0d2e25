/**
 * P7, P20: kills a process during every SQLite write. An acknowledged write must be stored, any other must be atomic,
 * the file must stay intact, and a retry must succeed.
 */
import { copyFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { fileURLToPath } from "node:url";
import { afterEach, beforeEach, expect, test } from "vitest";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { dumpStore, seedPlainSteps } from "../../fixtures/sqlite/sample-data.ts";
import { canonical } from "../../simulation/model/canonical-result.ts";
import { bundled } from "../../support/bundle.ts";
import { createDataDirectory } from "../../support/data-directory.ts";
import { type Child, start } from "../../support/process.ts";
import { captureResult, operations, prepareThreads, snapshotThreads } from "./saver-operations.ts";

const program = bundled("test/e2e/faults/sqlite-child.ts");
const fixture = fileURLToPath(new URL("../../fixtures/sqlite/format-4.db", import.meta.url));
const writes = operations.filter(({ isReadOnly }) => !isReadOnly);
const isLong = process.env.AGENTMATIC_TEST_LONG === "1";
const moments = ["inside", "answered", ...Array.from({ length: isLong ? 10 : 0 }, () => "any")];
const setups = isLong ? 60 : 4;

let folder: string;
let path: string;
let savers: SqliteSaver[];

beforeEach(async () => {
  folder = createDataDirectory("sqlite");
  path = join(folder, "store.db");
  savers = [];
});

afterEach(async () => {
  for (const saver of savers) await saver.close();
  await rm(folder, { recursive: true, force: true });
});

async function openSaver(): Promise<SqliteSaver> {
  const saver = new SqliteSaver({ path });
  savers.push(saver);
  await saver.setup();
  return saver;
}

async function runAndKill(prefix: string, name: string, moment: string): Promise<Child> {
  const child = await start(process.execPath, [program, path, prefix, name, moment]);
  if (moment === "any") {
    await child.line(/^go$/);
    child.signal("SIGKILL");
  }
  expect(await child.exited, child.output).toEqual({ code: null, signal: "SIGKILL" });
  return child;
}

function expectIntegrity(): void {
  const db = new DatabaseSync(path);
  expect(db.prepare("PRAGMA integrity_check").get()).toEqual({ integrity_check: "ok" });
  db.close();
}

test.each(writes)("$name is atomic when its process is killed", { timeout: 120_000 }, async (operation) => {
  const saver = await openSaver();
  const reference = new MemorySaver();
  for (const [round, moment] of moments.entries()) {
    const prefix = `k${round}-`;
    for (const store of [saver, reference]) await prepareThreads(store, prefix, operation.on);
    const before = await snapshotThreads(reference, prefix, operation.on);
    const expected = await captureResult(operation.act(reference, prefix));
    const after = await snapshotThreads(reference, prefix, operation.on);
    await runAndKill(prefix, operation.name, moment);
    const found = await snapshotThreads(saver, prefix, operation.on);
    if (moment === "inside") expect(found).toEqual(before);
    else if (moment === "answered") expect(found).toEqual(after);
    else expect([before, after]).toContainEqual(found);
    expect([expected, ...(operation.retryResults ?? [])]).toContain(await captureResult(operation.act(saver, prefix)));
    expect(await snapshotThreads(saver, prefix, operation.on), "settled").toEqual(after);
    if (operation.verify) expect(await operation.verify(saver)).toEqual(await operation.verify(reference));
  }
  expectIntegrity();
});

test("recovers when a process is killed during setup or migration", { timeout: 120_000 }, async () => {
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedPlainSteps(memory);
  for (let round = 0; round < setups; round++) {
    path = join(folder, `${round}.db`);
    const migrates = round % 2 === 0;
    if (migrates) await copyFile(fixture, path);
    await runAndKill("", "setup", "any");
    const saver = await openSaver();
    if (migrates) expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(memory)));
    else await prepareThreads(saver, "a-", ["idle"]);
    expectIntegrity();
  }
});
