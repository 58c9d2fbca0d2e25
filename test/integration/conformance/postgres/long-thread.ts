/** Generates very long threads directly in SQL. */
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { admitAndClaim, commitFinalStep, type HeldClaim } from "../../../../src/testing/conformance/fixtures.ts";
import type { PostgresFixture } from "./fixture.ts";

/** Creates a thread with one finished run. Each commit references its own value, the previous one and the first. */
export async function createLongThread(
  fixture: PostgresFixture,
  saver: PostgresSaver,
  commits: number,
): Promise<HeldClaim> {
  const held = await admitAndClaim(saver);
  await commitFinalStep(saver, held);
  const { threadId, runId } = held;
  await fixture.admin.unsafe(
    `INSERT INTO "${fixture.schema}".checkpoints SELECT c.thread_id, g, c.epoch, '', 'c' || g, NULL, c.run_id, g,
        convert_to(format('{"count":1,"a%s":%s,"a%s":%s}', g % 2, g, (g - 1) % 2, g - 1), 'UTF8'), ARRAY[1, g - 1],
        decode('01020000000800000061', 'hex') || convert_to((g % 2)::text, 'UTF8') || int8send(g), c.body, g, false
      FROM "${fixture.schema}".checkpoints c, generate_series(2, $2::bigint) g WHERE c.thread_id = $1 AND c.seq = 1`,
    [threadId, commits],
  );
  await fixture.admin.unsafe(
    `INSERT INTO "${fixture.schema}".writes SELECT $1, '', 'c' || g, 't', 'done', 't', '' FROM generate_series(3, $2::int) g`,
    [threadId, commits],
  );
  // Commit 2 would reference a channel that commit 1 never wrote.
  await fixture.admin.unsafe(`DELETE FROM "${fixture.schema}".checkpoints WHERE thread_id = $1 AND seq = 2`, [
    threadId,
  ]);
  await fixture.query(`UPDATE $.checkpoints SET versions = convert_to('{"count":1,"a1":3}', 'UTF8') WHERE seq = 3`);
  await fixture.admin.unsafe(
    `UPDATE "${fixture.schema}".threads SET seq = $2, checkpoint_id = $3, tickets = tickets + 1 WHERE thread_id = $1`,
    [threadId, commits, `c${commits}`],
  );
  return { threadId, runId, fence: held.fence, head: held.head, versions: {} };
}

/** Inserts copies of a finished run, with negative tickets. */
export async function insertEarlierRuns(fixture: PostgresFixture, runId: string, count: number): Promise<void> {
  await fixture.admin.unsafe(
    `INSERT INTO "${fixture.schema}".runs SELECT r.run_id || '-' || g, r.thread_id, -g, r.status, r.revision, r.attempt, r.poison,
      r.owner, r.coordinator, r.lease, r.claimed_seq, r.base_set, r.base, r.cancel_requested, r.outcome, r.history
      FROM "${fixture.schema}".runs r, generate_series(1, $2::int) g WHERE r.run_id = $1`,
    [runId, count],
  );
  await fixture.admin.unsafe(
    `INSERT INTO "${fixture.schema}".specs SELECT s.run_id || '-' || g, NULL, s.spec, s.input
      FROM "${fixture.schema}".specs s, generate_series(1, $2::int) g WHERE s.run_id = $1`,
    [runId, count],
  );
}
