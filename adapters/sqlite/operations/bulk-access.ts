/** Reads and writes whole tables, for the copy of a store. */

import { isTerminal } from "../../../src/run/run-record.ts";
import { packChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { runSpecToJson } from "../../../src/storage/checkpoint/codec/run-spec-json.ts";
import { versionsJson } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import { type BulkAccess, pageSize, type StoreRows } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import type { SqliteSession } from "../connection/connection.ts";
import type { SqlValue } from "../connection/driver.ts";
import { toSaverError } from "../connection/errors.ts";
import { isOpenElsewhere } from "../connection/is-open-elsewhere.ts";
import { copyMessage } from "./mailbox.ts";
import { indexRun } from "./search.ts";
import { findThread, headOf } from "./thread-row.ts";

type Transact = <T>(job: (session: SqliteSession) => T) => Promise<T>;

export function createBulkAccess(path: string, read: Transact, write: Transact): BulkAccess {
  const scalar = (query: string) => read((session) => Number(Object.values(session.sql(query).get()!)[0]));
  const inserting =
    <Row>(insertRow: (session: SqliteSession, row: Row) => unknown) =>
    (rows: readonly Row[]) =>
      write((session) => {
        for (const row of rows) insertRow(session, row);
      });
  return {
    isInUse: () => isOpenElsewhere(path).catch((thrown: unknown) => Promise.reject(toSaverError(path, thrown))),
    revision: async () => String(await scalar("PRAGMA data_version")),
    async count(table) {
      if (!(await scalar(`SELECT count(*) FROM sqlite_schema WHERE name = 'agentmatic_${table}'`))) return 0;
      const remains = table === "checkpoints" ? await scalar("SELECT count(*) FROM agentmatic_remains") : 0;
      return remains + (await scalar(`SELECT count(*) FROM agentmatic_${table}`));
    },
    list: {
      threads: (after) => read((session) => listThreads(session, after?.threadId ?? "")),
      writes: (after) => read((session) => listWrites(session, after)),
      messages: (after) => read((session) => listMessages(session, after)),
      documents: (after) =>
        read((session) => session.sql<StoreRows["documents"]>(selectDocuments).all(after?.key ?? "", pageSize)),
    },
    insert: {
      threads: inserting(insertThread),
      runs: inserting(insertRun),
      checkpoints: inserting(insertCheckpoint),
      messages: inserting((session, row) => copyMessage(session, findThread(session, row.threadId)!.id, row)),
      writes: inserting((session, { threadId, ns, checkpointId, taskId, kind, path, data }) => {
        const thread = findThread(session, threadId)!.id;
        insert(session, "writes", { thread, ns, checkpoint_id: checkpointId, task_id: taskId, kind, path, data });
      }),
    },
    clear: (keptKey) =>
      write((session) => {
        for (const table of ["threads", "runs", "specs", "checkpoints", "remains", "writes", "mailboxes", "messages"])
          session.sql(`DELETE FROM agentmatic_${table}`).run();
        session.sql("DELETE FROM agentmatic_documents WHERE key <> ?").run(keptKey);
      }),
  };
}

const selectDocuments = "SELECT key, version, value FROM agentmatic_documents WHERE key > ? ORDER BY key LIMIT ?";

function listThreads(session: SqliteSession, after: string): StoreRows["threads"][] {
  const query = `SELECT t.thread AS threadId, (SELECT count(*) FROM agentmatic_runs r WHERE r.thread = t.id AND r.live = 1 AND r.run IS NOT t.active) AS waiting
    FROM agentmatic_threads t WHERE t.thread > ? ORDER BY t.thread LIMIT ?`;
  const rows = session.sql<{ threadId: string; waiting: number }>(query).all(after, pageSize);
  return rows.map(({ threadId, waiting }) => {
    const row = findThread(session, threadId)!;
    const { epoch, active: activeRun, tickets, touched: touchedMs } = row;
    return { ...headOf(row), threadId, epoch, activeRun, waiting, tickets, touchedMs, isDeleted: row.deleted === 1 };
  });
}

function listWrites(session: SqliteSession, after: StoreRows["writes"] | undefined): StoreRows["writes"][] {
  const key = "w.thread, ns, w.checkpoint_id, task_id, kind";
  const query = `SELECT t.thread AS threadId, ns, w.checkpoint_id AS checkpointId, task_id AS taskId, kind, path, data
    FROM agentmatic_writes w CROSS JOIN agentmatic_threads t ON t.id = w.thread WHERE (${key}) > (?, ?, ?, ?, ?) ORDER BY ${key} LIMIT ?`;
  const { ns = "", checkpointId = "", taskId = "", kind = "" } = after ?? {};
  const thread = after ? findThread(session, after.threadId)!.id : -1;
  return session.sql<StoreRows["writes"]>(query).all(thread, ns, checkpointId, taskId, kind, pageSize);
}

function listMessages(session: SqliteSession, after: StoreRows["messages"] | undefined): StoreRows["messages"][] {
  const key = "m.thread, number, key";
  const query = `SELECT t.thread AS threadId, key, number, is_consumed AS consumed, data
    FROM agentmatic_messages m CROSS JOIN agentmatic_threads t ON t.id = m.thread WHERE (${key}) > (?, ?, ?) ORDER BY ${key} LIMIT ?`;
  const thread = after ? findThread(session, after.threadId)!.id : -1;
  const rows = session
    .sql<StoreRows["messages"] & { consumed: number }>(query)
    .all(thread, after?.number ?? 0, after?.key ?? "", pageSize);
  return rows.map(({ consumed, ...row }) => ({ ...row, isConsumed: consumed === 1 }));
}

function insertThread(session: SqliteSession, row: StoreRows["threads"]): void {
  const { threadId: thread, epoch, seq, activeRun: active, tickets, touchedMs: touched } = row;
  const head = { commit_id: row.commitId, seq, checkpoint_id: row.checkpointId, run_id: row.runId };
  insert(session, "threads", {
    thread,
    epoch,
    nonce: "",
    ...head,
    active,
    tickets,
    touched,
    deleted: Number(row.isDeleted),
  });
}

function insertRun(session: SqliteSession, { spec, state: { lease, ...state }, ticket }: StoreRows["runs"]): void {
  const { status, coordinator, revision } = state;
  const keys = { run: spec.runId, thread: findThread(session, spec.threadId)!.id, ticket };
  const flags = { live: Number(!isTerminal(status)), cancel: Number(state.cancelRequested) };
  const id = insert(session, "runs", {
    ...keys,
    ...flags,
    status,
    coordinator,
    revision,
    lease,
    state: JSON.stringify(state),
  });
  insert(session, "specs", { id, spec: JSON.stringify(runSpecToJson(spec)), input: spec.input });
  if (spec.terms) indexRun(session, id, spec.terms);
}

function insertCheckpoint(
  session: SqliteSession,
  { threadId, seq, epoch, hollow, checkpoint }: StoreRows["checkpoints"],
): void {
  const { ns, step, body, atMs = 0 } = checkpoint;
  const ids = { checkpoint_id: checkpoint.checkpointId, parent_id: checkpoint.parentId, run_id: checkpoint.runId };
  const changed = packChanged(checkpoint.values, checkpoint.changes);
  const row = { thread: findThread(session, threadId)!.id, seq, ns, ...ids, step, epoch, at_ms: atMs, changed };
  if (hollow) insert(session, "remains", row);
  else insert(session, "checkpoints", { ...row, versions: JSON.stringify(versionsJson(checkpoint)), body });
}

/** Returns the new row's ID. */
function insert(session: SqliteSession, table: string, row: Readonly<Record<string, SqlValue>>): number {
  const names = Object.keys(row);
  const statement = `INSERT INTO agentmatic_${table} (${names}) VALUES (${names.map(() => "?")})`;
  return session.sql(statement).insert(...Object.values(row));
}
