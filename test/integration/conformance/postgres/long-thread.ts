/** Generates very long threads directly in SQL. */
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { admitAndClaim, commitFinalStep, type HeldClaim } from "../../../../src/testing/conformance/fixtures.ts";
import type { Stage } from "./fixture.ts";

/** Creates a thread with one finished run. Each commit references its own value, the previous one and the first. */
export async function longThread(stage: Stage, saver: PostgresSaver, commits: number): Promise<HeldClaim> {
  const holding = await admitAndClaim(saver);
  await commitFinalStep(saver, holding);
  const { threadId, runId } = holding;
  await stage.admin.unsafe(
    `INSERT INTO "${stage.schema}".checkpoints SELECT c.thread_id, g, c.epoch, '', 'c' || g, NULL, c.run_id, g,
        convert_to(format('{"count":1,"a%s":%s,"a%s":%s}', g % 2, g, (g - 1) % 2, g - 1), 'UTF8'), ARRAY[1, g - 1],
        decode('01020000000800000061', 'hex') || convert_to((g % 2)::text, 'UTF8') || int8send(g), c.body, g, false
      FROM "${stage.schema}".checkpoints c, generate_series(2, $2::bigint) g WHERE c.thread_id = $1 AND c.seq = 1`,
    [threadId, commits],
  );
  await stage.admin.unsafe(
    `INSERT INTO "${stage.schema}".writes SELECT $1, '', 'c' || g, 't', 'done', 't', '' FROM generate_series(3, $2::int) g`,
    [threadId, commits],
  );
  // Commit 2 would reference a channel that commit 1 never wrote.
  await stage.admin.unsafe(`DELETE FROM "${stage.schema}".checkpoints WHERE thread_id = $1 AND seq = 2`, [threadId]);
  await stage.rows(`UPDATE $.checkpoints SET versions = convert_to('{"count":1,"a1":3}', 'UTF8') WHERE seq = 3`);
  await stage.admin.unsafe(
    `UPDATE "${stage.schema}".threads SET seq = $2, checkpoint_id = $3, tickets = tickets + 1 WHERE thread_id = $1`,
    [threadId, commits, `c${commits}`],
  );
  return { threadId, runId, fence: holding.fence, head: holding.head, versions: {} };
}

/** Inserts copies of a finished run, with negative tickets. */
export async function earlierRuns(stage: Stage, runId: string, count: number): Promise<void> {
  await stage.admin.unsafe(
    `INSERT INTO "${stage.schema}".runs SELECT r.run_id || '-' || g, r.thread_id, -g, r.status, r.revision, r.attempt, r.poison,
      r.owner, r.coordinator, r.lease, r.claimed_seq, r.base_set, r.base, r.cancel_requested, r.outcome, r.history
      FROM "${stage.schema}".runs r, generate_series(1, $2::int) g WHERE r.run_id = $1`,
    [runId, count],
  );
  await stage.admin.unsafe(
    `INSERT INTO "${stage.schema}".specs SELECT s.run_id || '-' || g, NULL, s.spec, s.input
      FROM "${stage.schema}".specs s, generate_series(1, $2::int) g WHERE s.run_id = $1`,
    [runId, count],
  );
}
