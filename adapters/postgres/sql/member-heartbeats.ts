/** SQL for the heartbeats of cluster members (coordinators and peers). */

export interface MemberStatements {
  readonly beat: string;
  readonly members: string;
  readonly removeMember: string;
}

export function memberStatements(schema: string): MemberStatements {
  return {
    // SKIP LOCKED keeps concurrent heartbeats from deadlocking while they evict old members.
    beat: `WITH counted AS (
        INSERT INTO ${schema}.members AS m (process_id, beat, turn) VALUES ($1, 1, nextval('${schema}.turns'))
        ON CONFLICT (process_id) DO UPDATE SET beat = m.beat + 1, turn = excluded.turn RETURNING m.beat
      ), dropped AS (
        DELETE FROM ${schema}.members WHERE process_id IN (
          SELECT m.process_id FROM ${schema}.members m WHERE m.process_id <> $1
          ORDER BY m.turn DESC OFFSET $2::bigint - 1 FOR UPDATE SKIP LOCKED)
      )
      SELECT beat FROM counted`,
    members: `SELECT process_id, beat FROM ${schema}.members ORDER BY turn`,
    removeMember: `DELETE FROM ${schema}.members WHERE process_id = $1`,
  };
}
export const memberFields = ["id", "beat"] as const;
