/**
 * The SQLite saver skips row reads, row writes, recompilation and event-loop yields. None of that may affect results.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { openExisting } from "../../../../adapters/sqlite/connection/connection.ts";
import { SqliteSaver, type SqliteSaverOptions } from "../../../../adapters/sqlite/mod.ts";
import { maxFastPathBytes } from "../../../../adapters/sqlite/operations/fenced-writes.ts";
import { cacheRowId, maxCachedRowIds } from "../../../../adapters/sqlite/operations/thread-row.ts";
import * as statements from "../../../../adapters/sqlite/sql/statements.ts";
import { systemPorts } from "../../../../src/ports.ts";
import {
  admitAndClaim,
  commitStep,
  endState,
  finishOf,
  newSpec,
  nextCommit,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { definePlainSuperstepTests } from "../plain-superstep-tests.ts";

let folder: string;
let path: string;

beforeEach(async () => {
  folder = createDataDirectory("sqlite");
  path = join(folder, "store.db");
});

afterEach(async () => {
  vi.restoreAllMocks();
  await rm(folder, { recursive: true, force: true });
});

async function openSaver(options: Partial<SqliteSaverOptions> = {}): Promise<SqliteSaver> {
  const saver = new SqliteSaver({ path, ...options });
  await saver.setup();
  return saver;
}

definePlainSuperstepTests(async () => {
  const saver = await openSaver();
  onTestFinished(() => saver.close());
  return saver;
});

test("a small plain superstep skips the thread row update, but other clients still see it", async () => {
  await using saver = await openSaver();
  await using other = await openSaver();
  const db = new DatabaseSync(path);
  const held = await admitAndClaim(saver);
  const storedSeqs: unknown[] = [];
  for (const size of [1, 1, 1, maxFastPathBytes, 1]) {
    await commitStep(saver, held, { values: { text: new Uint8Array(size) } });
    expect(await other.head(held.threadId)).toEqual(held.head);
    storedSeqs.push(db.prepare("SELECT seq FROM agentmatic_threads").get()?.seq);
  }
  // Expiry reads only the thread rows, so an idle thread's row must be current.
  await other.updateRun(held.runId, endState(await requireRun(other, held.runId), "cancelled"));
  storedSeqs.push(db.prepare("SELECT seq FROM agentmatic_threads").get()?.seq);
  db.close();
  expect(storedSeqs).toEqual([1, 1, 1, 4, 4, 5]);
});

test("does not commit to a cached row ID that was rolled back and reused by another thread", async () => {
  const inTransaction = vi.fn().mockImplementationOnce(() => {
    throw new Error("the disk is full");
  });
  await using saver = await openSaver({ inTransaction });
  const claimer = { owner: "worker", nonce: "the same" };
  const admit = (threadId: string) =>
    saver.admit({ spec: newSpec({ threadId }), coordinator: null, whenBusy: "reject", claimer });
  await expect(admit("undone")).rejects.toThrow(errorWith("Internal", {}, "the disk is full"));
  const { fence } = (await admit("other")).claim!;
  const commit = { ...nextCommit(await admitAndClaim(saver)), fence: { ...fence, threadId: "undone" } };
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "FencedOut" } }]);
  expect(await saver.head("other")).toBeUndefined();
});

test("a commit on a cached thread can finish only the active run", async () => {
  await using saver = await openSaver();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  const { runId } = await admitAndClaim(saver);
  const commit = nextCommit(held, { finish: { ...finishOf(held), runId } });
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "InvalidArgument" } }]);
  expect((await saver.head(held.threadId))?.seq).toBe(1);
  expect((await saver.getRun(runId))?.state.status).toBe("running");
});

test("limits the row ID cache", async () => {
  await (await openSaver()).close();
  const connection = await openExisting(path, "normal");
  for (let row = 0; row <= maxCachedRowIds; row++) cacheRowId(connection, `t${row}`, row);
  connection.close();
  expect(connection.threadRowIds.size).toBeLessThanOrEqual(maxCachedRowIds);
});

interface Authorizing {
  setAuthorizer(authorizer: () => number): void;
}

// SQLite calls the authorizer only during compilation. Node exposes it since 24.10.
test.runIf("setAuthorizer" in DatabaseSync.prototype)("no statement is compiled a second time", async () => {
  await (await openSaver()).close();
  const prepare = vi.spyOn(DatabaseSync.prototype, "prepare");
  const connection = await openExisting(path, "normal");
  const authorizer = vi.fn(() => 0);
  (prepare.mock.contexts[0] as Authorizing).setAuthorizer(authorizer);
  const filters = { thread: true, coordinator: true, notCoordinator: false, after: true, statuses: 2, live: true };
  const compiled = Object.entries(statements).filter(([, text]) => {
    const sql = typeof text === "string" ? text : text(filters);
    const statement = connection.sql(sql);
    authorizer.mockClear();
    try {
      statement.all(...Array.from(sql.matchAll(/\?(?!\d)/g), () => 1));
    } catch (thrown) {
      // Placeholder values may violate constraints, but only after compilation.
      expect(String(thrown)).toMatch(/cannot store|constraint failed/);
    }
    return authorizer.mock.calls.length > 0;
  });
  connection.close();
  expect(compiled.map(([name]) => name)).toEqual([]);
});

test.each([
  { disk: "is fast", commitMs: 0, most: 20 },
  { disk: "is slow", commitMs: 5, most: 1 },
])("a single writer yields to the event loop when the disk $disk", async ({ commitMs, most }) => {
  let [nowMs, inRow, longest] = [0, 0, 0];
  await using saver = await openSaver({
    ports: { ...systemPorts, clock: { ...systemPorts.clock, monotonicMs: () => nowMs } },
    inTransaction() {
      nowMs += commitMs;
      longest = Math.max(longest, ++inRow);
      setImmediate(() => {
        inRow = 0;
      });
    },
  });
  const held = await admitAndClaim(saver);
  for (let count = 0; count < 40; count++) await commitStep(saver, held);
  expect(longest).toBeGreaterThan(0);
  expect(longest).toBeLessThanOrEqual(most);
});

test("batches writes from separate callbacks, even after a period with a single writer", async () => {
  const inTransaction = vi.fn();
  const clock = { ...systemPorts.clock, monotonicMs: () => 0 };
  await using saver = await openSaver({ inTransaction, ports: { ...systemPorts, clock } });
  const all = await Promise.all(Array.from({ length: 64 }, () => admitAndClaim(saver)));
  await commitStep(saver, await admitAndClaim(saver));
  inTransaction.mockClear();
  const arrive = () => new Promise((resolve) => setImmediate(resolve));
  const oneByOne = () => Promise.all(all.map((held) => arrive().then(() => commitStep(saver, held))));
  await oneByOne();
  const firstRound = inTransaction.mock.calls.length;
  expect(firstRound).toBeLessThan(all.length / 2);
  // The saver has now detected concurrent writers.
  inTransaction.mockClear();
  await oneByOne();
  expect(inTransaction.mock.calls.length).toBeLessThan(Math.max(firstRound, 2));
});

test("rejects writes with DataLoss if the format number is missing", async () => {
  await using saver = await openSaver();
  const held = await admitAndClaim(saver);
  const db = new DatabaseSync(path);
  db.exec("DELETE FROM agentmatic_meta WHERE name = 'format'");
  db.close();
  expect(await saver.commit([nextCommit(held)])).toMatchObject([{ ok: false, error: { code: "DataLoss" } }]);
});
