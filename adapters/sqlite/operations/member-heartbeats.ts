/** Records the heartbeats of cluster members (coordinators and peers). */
import { type Member, maxMembers } from "../../../src/run/store/run-store-interface.ts";
import type { SqliteSession } from "../connection/connection.ts";
import { deleteMember, deleteOldMembers, insertMember, selectBeat, selectMembers } from "../sql/statements.ts";

export function beat(session: SqliteSession, member: string): number {
  const before = session.sql<{ beat: number }>(selectBeat).get(member);
  const next = (before?.beat ?? 0) + 1;
  remove(session, member);
  session.sql(insertMember).run(member, next);
  session.sql(deleteOldMembers).run(maxMembers);
  return next;
}

export function list(session: SqliteSession): Member[] {
  return session
    .sql<{ member: string; beat: number }>(selectMembers)
    .all()
    .map(({ member, beat }) => ({ id: member, beat }));
}

export function remove(session: SqliteSession, member: string): void {
  session.sql(deleteMember).run(member);
}
