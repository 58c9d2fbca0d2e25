/** SQL that lists a thread's commits as they were stored, for export, and the mapping of its rows. */

import { type ChangedValues, unpackChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { readVersions } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { StoredCommit, TaskWriteKind, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import { bytes, json, nameRows, type Row, text, toCommitTime } from "./rows.ts";

/** Part 0 of the result is the commits, oldest first. Part 1 is their pending writes. */
export function listCommitsSql(schema: string): string {
  return `WITH page AS MATERIALIZED (
        SELECT k.* FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.seq > $2::bigint
        ORDER BY k.seq LIMIT $3::bigint
      ), checkpoint_refs AS (SELECT DISTINCT p.ns, p.checkpoint_id FROM page p WHERE NOT p.hollow)
      SELECT 0 AS part, p.seq, p.epoch, p.hollow, p.ns, p.checkpoint_id AS a, p.parent_id AS b, p.run_id AS c, NULL AS d,
        p.step, p.at_ms, p.versions, p.written, p.body FROM page p
      UNION ALL
      SELECT 1, NULL, NULL, NULL, w.ns, w.checkpoint_id, w.path, w.task_id, w.kind, NULL, NULL, NULL, w.data, NULL
      FROM checkpoint_refs p CROSS JOIN LATERAL (SELECT w.* FROM ${schema}.writes w
        WHERE w.thread_id = $1 AND w.ns = p.ns AND w.checkpoint_id = p.checkpoint_id) w
      ORDER BY part, seq, b, c, d`;
}
const commitFields = [
  "part",
  "seq",
  "epoch",
  "hollow",
  "ns",
  "id",
  "parentId",
  "runId",
  "kind",
  "step",
  "atMs",
  "versions",
  "written",
  "body",
] as const;
/** Pending writes reuse the columns of the union under other names. */
const writeFields = [
  "part",
  "seq",
  "epoch",
  "hollow",
  "ns",
  "id",
  "path",
  "taskId",
  "kind",
  "step",
  "atMs",
  "versions",
  "data",
] as const;

export function toCommits(rows: readonly Row[]): StoredCommit[] {
  const writes = new Map<string, TaskWrites[]>();
  for (const { part, ns, id, path, taskId, kind, data } of nameRows(writeFields, rows)) {
    if (part !== 1) continue;
    const write = { ns: String(ns), checkpointId: String(id), taskId: String(taskId), path: String(path) };
    const list = writes.get(checkpointKey(ns, id)) ?? [];
    list.push({ ...write, kind: kind as TaskWriteKind, data: bytes(data) });
    writes.set(checkpointKey(ns, id), list);
  }
  return nameRows(commitFields, rows)
    .filter(({ part }) => part === 0)
    .map(({ seq, epoch, hollow, ns, id, parentId, runId, step, atMs, versions, written, body }) => ({
      seq: Number(seq),
      epoch: Number(epoch),
      hollow: hollow === true,
      checkpoint: {
        ns: String(ns),
        checkpointId: String(id),
        parentId: text(parentId),
        runId: String(runId),
        step: Number(step),
        ...readVersions(json(versions)),
        ...omitEmptyChanges(unpackChanged(bytes(written))),
        body: bytes(body),
        ...toCommitTime(atMs),
      },
      writes: hollow === true ? [] : (writes.get(checkpointKey(ns, id)) ?? []),
    }));
}

function omitEmptyChanges({ values, changes }: ChangedValues): Partial<ChangedValues> & Pick<ChangedValues, "values"> {
  return Object.keys(changes).length === 0 ? { values } : { values, changes };
}

function checkpointKey(ns: unknown, checkpointId: unknown): string {
  return `${String(ns)}\0${String(checkpointId)}`;
}
