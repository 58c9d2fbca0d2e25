// After an ANALYZE, no operation may read more than a few rows of a store with 10,000 runs (a million under `npm run test:long`).
import postgres, { type Sql } from "postgres";
import { afterAll, beforeAll, expect, test } from "vitest";
import { sessionSettings } from "../../../../../adapters/postgres/connection/session-settings.ts";
import type { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import type { RunStatus } from "../../../../../src/run/run-record.ts";
import { inLine } from "../../../../../src/run/store/in-line.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  commitStep,
  endState,
  newSpec,
  taskWrites,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { isLong } from "../../../../support/seed.ts";
import { PostgresFixture } from "../fixture.ts";

const runs = isLong ? 1_000_000 : 10_000;
const maxRows = 1_000;
const firstMs = 1_700_000_000_000;
const limit = 10;
const idOf = (number: number) => `job-${String(number).padStart(7, "0")}`;
/** This run has succeeded. */
const id = idOf(runs / 2 + 1);

let fixture: PostgresFixture;
let saver: PostgresSaver;
/** The saver's only session, whose statistics the test reads. */
let sql: Sql;

/** Copies one real run. The IDs rise with time, two statuses are common, and the newest runs are unfinished or have failed. */
async function fill(): Promise<void> {
  const held = await admitAndClaim(saver, { threadId: "TEMPLATE", runId: "TEMPLATE", createdAtMs: firstMs });
  await commitFinalStep(saver, held);
  const status = `CASE WHEN n > ${runs - 20} THEN 'running' WHEN n > ${runs - 40} THEN 'failed'
    WHEN n % 2 = 0 THEN 'interrupted' ELSE 'succeeded' END`;
  const atMs = `${firstMs} + n * 60000::bigint`;
  const copies = {
    threads: `id, epoch, '', commit_id, seq, checkpoint_id, id, CASE WHEN n > ${runs - 20} THEN id END, 0, 1, ${atMs},
      (${atMs}) / 3600000, id FROM $.threads`,
    runs: `id, id, 1, ${status}, revision, attempt, poison, owner, 'gone', lease, claimed_seq, base_set, base, cancel_requested,
      outcome, history, true FROM $.runs`,
    specs: `id, NULL, replace(replace(encode(spec, 'escape'), 'TEMPLATE', id), '${firstMs}', (${atMs})::text)::bytea, input FROM $.specs`,
    checkpoints: `id, seq, epoch, ns, checkpoint_id, parent_id, id, step, versions, sources, written, body, ${atMs}, hollow
      FROM $.checkpoints`,
    writes: "id, '', checkpoint_id, 'task', 'done', '', '' FROM $.checkpoints",
    documents: "'signal/' || id, 'v', '' FROM (SELECT) one",
  };
  const series = `(SELECT n, 'job-' || lpad(n::text, 7, '0') AS id FROM generate_series(1, ${runs}) n) s`;
  // The copies of the checkpoint come last, because the writes are made from the only one.
  for (const table of ["writes", "threads", "runs", "specs", "documents", "checkpoints"] as const)
    await fixture.query(`ALTER TABLE $.${table} SET UNLOGGED, SET (autovacuum_enabled = false);
      INSERT INTO $.${table} SELECT ${copies[table]}, ${series}; ANALYZE $.${table}`);
}

beforeAll(async () => {
  fixture = await PostgresFixture.open();
  saver = await fixture.saver();
  await fill();
  await saver.close();
  sql = postgres(fixture.url, { max: 1, fetch_types: false, onnotice() {}, connection: sessionSettings(true, 0) });
  saver = await fixture.saver({ sql, statementTimeoutMs: 0 });
}, 900_000);

afterAll(async () => {
  await fixture?.[Symbol.asyncDispose]();
  await sql?.end();
}, 120_000);

async function countReadRows(): Promise<number> {
  await sql`SELECT pg_stat_force_next_flush()`;
  const [row] = await sql`SELECT
    (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = ${fixture.schema}) +
    (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = ${fixture.schema}) AS rows`;
  return Number(row!.rows);
}

async function executeRun(): Promise<void> {
  const held = await admitAndClaim(saver, { threadId: idOf(3) });
  const queued = await admitRun(saver, { threadId: held.threadId });
  await commitStep(saver, held);
  await commitStep(saver, held, { ns: "subgraph" });
  await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "task")] }]);
  await saver.renew([held]);
  await commitFinalStep(saver, held);
  await saver.updateRun(queued.spec.runId, endState(queued, "cancelled"));
}

async function changeDocument(key: string): Promise<void> {
  const value = new Uint8Array(1);
  await saver.putDocument({ key, version: "1", expected: null, value });
  await saver.putDocument({ key, version: "2", expected: "1", value });
  await saver.getDocument(key);
  await saver.deleteDocument(key, "2");
}

const live: RunStatus[] = ["queued", "running"];
const search = { terms: [], limit };
const rareThreads = { termSets: [["rare"]], excludedTerms: [], plainIdsOnly: false };
const operations: Record<string, () => Promise<unknown>> = {
  "execute a run": executeRun,
  "admit in a transaction": () => {
    const transaction = { execute: (text: string) => sql.unsafe(text), documents: [], submissionHashes: [] };
    return saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "reject", transaction });
  },
  "read a run": () => saver.getRun(id),
  "list runs": () => saver.listRuns({ after: id, limit }),
  "list failed runs": () => saver.listRuns({ statuses: ["failed"], limit }),
  "list a thread's runs": () => saver.listRuns({ threadId: id, limit }),
  "list unfinished runs": () => saver.listRuns({ statuses: live, notCoordinator: "me", limit }),
  "list those outside lines": () => saver.listRuns({ statuses: live, skipQueuedBy: [inLine], limit }),
  "list a coordinator's runs": () => saver.listOwnedRunIds({ coordinator: "gone", limit }),
  "read a thread": () =>
    Promise.all([saver.head(id), saver.get(id, ""), saver.get(id, "", "missing"), saver.get(id, "subgraph")]),
  "list a thread's history": () =>
    Promise.all([saver.list({ threadId: id, limit }), saver.namespaces({ threadId: id, afterSeq: 0, limit })]),
  "list threads": () => saver.threads({ after: id, limit }),
  "change documents": () => Promise.all(["a", "b", "c"].map((key) => changeDocument(`timer/${key}`))),
  "list documents": () => saver.listDocuments({ prefix: "signal/", after: `signal/${id}`, limit }),
  "list commits": () => saver.commits({ threadId: id, afterSeq: 0, limit }),
  "prune a thread": () => saver.prune({ threadId: idOf(3), keepLast: 1 }),
  "touch a thread": () => saver.touch(idOf(9), firstMs * 2),
  "expire threads": () => saver.expire({ beforeMs: firstMs + 20 * 60_000, limit }),
  "delete a run": () => saver.deleteRun(idOf(runs / 4)),
  "delete a thread": () => saver.deleteThread(idOf(runs / 5)),
  "search the newest runs": () => saver.searchIndex.runs(search),
  "search by graph": () => saver.searchIndex.runs({ ...search, graph: "rare" }),
  "search by tenant": () => saver.searchIndex.runs({ ...search, tenantPrefix: "acme/" }),
  "search by metadata": () => saver.searchIndex.runs({ ...search, terms: ["rare"] }),
  "search by status": () => saver.searchIndex.runs({ ...search, statuses: ["dead"] }),
  "search for failed workflows": () => saver.searchIndex.runs({ ...search, statuses: ["failed"] }),
  "search by end": () => saver.searchIndex.runs({ ...search, statuses: ["succeeded"], endedSinceMs: firstMs * 2 }),
  "search threads by status": () => saver.searchIndex.threads({ ...search, statuses: ["error"] }),
  "count queued runs": () => saver.searchIndex.countQueued!(firstMs * 2),
  "list threads by metadata": () =>
    saver.searchIndex.lister!.list(rareThreads, { order: { by: "createdAt", isAscending: false }, offset: 0, limit }),
  "count threads by metadata": () => saver.searchIndex.lister!.count(rareThreads),
  "keep a member alive": () => saver.beat("me").then(() => saver.members()),
  "look up a thread": () => saver.searchIndex.threads({ ...search, threadId: id, limit: 1 }),
  "search the newest threads": () => saver.searchIndex.threads(search),
};

test.each(Object.entries(operations))("%s", async (_, operation) => {
  const before = await countReadRows();
  await operation();
  expect((await countReadRows()) - before).toBeLessThan(maxRows);
});

test("a scan would be noticed", async () => {
  const before = await countReadRows();
  await sql.unsafe(`SELECT max(lease) FROM "${fixture.schema}".runs`);
  expect((await countReadRows()) - before).toBeGreaterThan(runs - maxRows);
});
