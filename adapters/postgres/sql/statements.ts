/** Assembles all SQL statements for a schema. The tables are defined in `migrations.ts`. */

import { type CheckpointStatements, checkpointStatements } from "./checkpoint-reads.ts";
import { type DeletionStatements, deletionStatements } from "./delete-thread.ts";
import { type DocumentStatements, documentStatements } from "./documents.ts";
import { type CommitShape, claim, commit, putWrites, renew } from "./fenced-writes.ts";
import { listCommitsSql } from "./list-commits.ts";
import { type MemberStatements, memberStatements } from "./member-heartbeats.ts";
import { type MessageStatements, messageStatements } from "./messages.ts";
import { type PruneStatements, pruneStatements } from "./prune.ts";
import { replaceActiveRuns, replaceEndedRuns, replaceRun } from "./replace-run.ts";
import { type RunStatements, runStatements } from "./runs.ts";
import { wake } from "./wake.ts";

export interface Statements
  extends CheckpointStatements,
    RunStatements,
    MessageStatements,
    MemberStatements,
    DocumentStatements,
    PruneStatements,
    DeletionStatements {
  readonly identity: string;
  readonly setRegion: string;
  readonly wake: string;
  readonly replaceRun: string;
  readonly replaceRunAndSpec: string;
  readonly replaceActiveRuns: string;
  readonly replaceEndedRuns: string;
  readonly claim: string;
  /** Also returns small mail. Its subqueries add a tenth to the execution time even if they do not run, so first attempts use `claim`. */
  readonly claimWithMail: string;
  readonly renew: string;
  readonly unlocked: string;
  readonly putWrites: string;
  commit(shape: CommitShape): string;
  readonly head: string;
  readonly commits: string;
}

/** `unfenced` is the test hook that disables fence checks. */
export function statements(name: string, unfenced: boolean): Statements {
  const schema = `"${name}"`;
  return {
    identity: `SELECT format, store_id, zone, region, current_setting('synchronous_commit'),
      current_setting('bytea_output'), current_setting('array_nulls') FROM ${schema}.meta`,
    setRegion: `UPDATE ${schema}.meta SET region = $1::text WHERE region = ''`,
    ...runStatements(schema),
    wake: wake(schema),
    replaceRun: replaceRun(schema, false),
    replaceRunAndSpec: replaceRun(schema, true),
    replaceActiveRuns: replaceActiveRuns(schema),
    replaceEndedRuns: replaceEndedRuns(schema),
    ...messageStatements(schema),
    ...memberStatements(schema),
    ...documentStatements(schema),
    claim: claim(schema, false),
    claimWithMail: claim(schema, true),
    renew: renew(schema),
    unlocked: `SELECT h.thread_id FROM unnest($1::text[]) AS e (thread_id) CROSS JOIN LATERAL (
      SELECT t.thread_id FROM ${schema}.threads t WHERE t.thread_id = e.thread_id FOR UPDATE SKIP LOCKED) h`,
    putWrites: putWrites(schema, unfenced),
    commit: memoizeByShape((shape) => commit(schema, unfenced, shape)),
    head: `SELECT commit_id, seq, checkpoint_id, run_id FROM ${schema}.threads WHERE thread_id = $1 AND seq > 0`,
    commits: listCommitsSql(schema),
    ...checkpointStatements(schema),
    ...pruneStatements(schema),
    ...deletionStatements(schema),
  };
}

export const identityFields = [
  "format",
  "id",
  "zone",
  "region",
  "synchronousCommit",
  "byteaOutput",
  "arrayNulls",
] as const;
export const headFields = ["commitId", "headSeq", "checkpointId", "headRunId"] as const;

const forms: readonly CommitShape["form"][] = ["one", "many", "diagnostic"];

/** Caches the SQL text, because building it costs more than sending a small batch. */
function memoizeByShape(make: (shape: CommitShape) => string): (shape: CommitShape) => string {
  const texts: string[] = [];
  return (shape) => {
    const { form, isRoot, writes, ends, pauses, consumes } = shape;
    const flags = [isRoot, writes, ends, pauses, consumes];
    const at = flags.reduce((number, flag) => number * 2 + Number(flag), forms.indexOf(form));
    texts[at] ??= make(shape);
    return texts[at];
  };
}
