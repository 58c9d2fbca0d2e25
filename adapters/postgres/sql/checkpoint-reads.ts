/** SQL that reads checkpoints, and the mapping of its rows. */
import { unpackChanged } from "../../../src/checkpoint/codec/channel-values-blob.ts";
import { collectChannelData, readVersions } from "../../../src/checkpoint/deltas/channel-commit-references.ts";
import type { StoredCheckpoint, TaskWriteKind, TaskWrites } from "../../../src/checkpoint/saver.ts";
import { bytes, json, nameRows, type Row, text, toCommitTime } from "./rows.ts";

export interface CheckpointStatements {
  readonly getCurrent: string;
  readonly getNamed: string;
  readonly getLatest: string;
  readonly listRoot: string;
  readonly listSubgraph: string;
  readonly namespaces: string;
  /** Lists the threads that have commits. */
  readonly threads: string;
}

/** Selects the commits that a page references, expanding the ranges in `sources`. */
const referencedCommits = `SELECT g.seq FROM page p CROSS JOIN LATERAL (
        SELECT u.seq, lag(u.seq) OVER (ORDER BY u.at) AS first FROM unnest(p.sources) WITH ORDINALITY AS u (seq, at)
      ) s CROSS JOIN LATERAL generate_series(CASE WHEN s.seq < 0 THEN s.first + 1 ELSE s.seq END, abs(s.seq)) AS g (seq)`;

/**
 * Reads return three parts: 0 is the checkpoints, newest first; 1 is the other commits they reference; 2 is their
 * pending writes.
 */
export function checkpointStatements(schema: string): CheckpointStatements {
  const read = (page: string) => `WITH page AS MATERIALIZED (${page})
    SELECT 0 AS part, p.seq, p.epoch, p.checkpoint_id AS a, p.parent_id AS b, p.run_id AS c, NULL AS d, p.step, p.versions,
      p.written, p.body, p.at_ms FROM page p
    UNION ALL
    SELECT 1, c.seq, NULL, NULL, NULL, NULL, NULL, NULL, NULL, c.written, NULL, NULL FROM ${schema}.checkpoints c
    WHERE c.thread_id = $1 AND c.seq IN (${referencedCommits} EXCEPT SELECT p.seq FROM page p)
    UNION ALL
    SELECT 2, NULL, NULL, w.checkpoint_id, w.task_id, w.path, w.kind, NULL, NULL, w.data, NULL, NULL FROM ${schema}.writes w
    WHERE w.thread_id = $1 AND w.ns = $2 AND w.checkpoint_id IN (SELECT p.checkpoint_id FROM page p)
    ORDER BY part, seq DESC, c, b, d`;
  const rows = `SELECT k.* FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.ns = $2 AND NOT k.hollow`;
  // Each condition matches only the index that gives the right order. Otherwise a plan made for few rows would sort a
  // long thread.
  const root = `SELECT k.* FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.ns || $2 = '' AND NOT k.hollow`;
  const subgraph = `${rows} AND k.ns <> ''`;
  const list = (source: string) => `${source} AND k.seq < CASE WHEN $3::text IS NULL THEN ${Number.MAX_SAFE_INTEGER}
        ELSE (SELECT max(b.seq) FROM ${schema}.checkpoints b
          WHERE b.thread_id = $1 AND b.ns = $2 AND b.checkpoint_id = $3 AND NOT b.hollow) END
      AND ($5::text IS NULL OR k.run_id = $5) ORDER BY k.seq DESC LIMIT $4::bigint`;
  return {
    getCurrent: read(`SELECT k.* FROM ${schema}.threads h JOIN ${schema}.checkpoints k ON k.thread_id = h.thread_id
      AND k.ns = $2 AND k.checkpoint_id = h.checkpoint_id AND NOT k.hollow WHERE h.thread_id = $1 ORDER BY k.seq DESC LIMIT 1`),
    getNamed: read(`${rows} AND k.checkpoint_id = $3 ORDER BY k.seq DESC LIMIT 1`),
    getLatest: read(`${subgraph} ORDER BY k.seq DESC LIMIT 1`),
    listRoot: read(list(root)),
    listSubgraph: read(list(subgraph)),
    namespaces: `SELECT DISTINCT k.ns FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.seq > $2::bigint AND NOT k.hollow
      AND k.ns >= coalesce($4::text, '') AND k.ns IS DISTINCT FROM $4 ORDER BY k.ns LIMIT $3::bigint`,
    threads: `SELECT h.thread_id FROM ${schema}.threads h WHERE h.thread_id > $1 AND h.seq > 0
      ORDER BY h.thread_id LIMIT $2::bigint`,
  };
}

const checkpointFields = [
  "part",
  "seq",
  "epoch",
  "checkpointId",
  "parentId",
  "runId",
  "kind",
  "step",
  "versions",
  "written",
  "body",
  "atMs",
] as const;
/** Pending writes reuse the columns of the union under other names. */
const writeFields = [
  "part",
  "seq",
  "epoch",
  "checkpointId",
  "taskId",
  "path",
  "kind",
  "step",
  "versions",
  "data",
] as const;

/** Throws `DataLoss` if a referenced value is missing. */
export function toCheckpoints(threadId: string, ns: string, rows: readonly Row[]): StoredCheckpoint[] {
  const commits = nameRows(checkpointFields, rows).filter(({ part }) => part !== 2);
  const changed = new Map(commits.map((row) => [Number(row.seq), unpackChanged(bytes(row.written))]));
  const writes = new Map<string, TaskWrites[]>();
  for (const row of nameRows(writeFields, rows).filter(({ part }) => part === 2)) {
    const checkpointId = String(row.checkpointId);
    const list = writes.get(checkpointId) ?? [];
    list.push({
      ns,
      checkpointId,
      taskId: String(row.taskId),
      path: String(row.path),
      kind: row.kind as TaskWriteKind,
      data: bytes(row.data),
    });
    writes.set(checkpointId, list);
  }
  return commits
    .filter(({ part }) => part === 0)
    .map(({ seq, epoch, checkpointId: id, parentId, runId, step, versions: versionsBlob, body, atMs }) => {
      const checkpointId = String(id);
      const versions = readVersions(json(versionsBlob));
      return {
        checkpoint: {
          threadId,
          ns,
          checkpointId,
          parentId: text(parentId),
          runId: String(runId),
          step: Number(step),
          seq: Number(seq),
          epoch: Number(epoch),
          ...versions,
          ...collectChannelData(threadId, versions, (at) => changed.get(at)),
          body: bytes(body),
          ...toCommitTime(atMs),
        },
        writes: writes.get(checkpointId) ?? [],
      };
    });
}
