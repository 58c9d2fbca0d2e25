/** A commit workload to run during server failures, and a check of what it stored. */
import { expect } from "vitest";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import type { Commit } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  advanceHead,
  type HeldClaim,
  nextCommit,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import type { PostgresFixture } from "./fixture.ts";

export interface Writer {
  readonly held: HeldClaim;
  readonly acknowledged: Commit[];
}

/** Commits sequentially and, like the engine, retries the same commit while its outcome is unknown. */
export async function commitWhile(
  saver: PostgresSaver,
  { held, acknowledged }: Writer,
  shouldContinue: () => boolean,
): Promise<void> {
  while (shouldContinue()) {
    const commit = nextCommit(held, { writes: [taskWrites(held, `task-${held.head.seq}`)] });
    for (;;) {
      const [result] = await saver.commit([commit]);
      if (result?.ok) break;
      // Any other error would mean that the store lost a fence or a head.
      expect(result?.error.code).toBe("Unavailable");
    }
    advanceHead(held, commit);
    acknowledged.push(commit);
  }
}

export async function createWriters(saver: PostgresSaver, count: number): Promise<Writer[]> {
  return Promise.all(
    Array.from({ length: count }, async () => ({ held: await admitAndClaim(saver), acknowledged: [] })),
  );
}

export async function expectExactlyOnce(
  { admin, schema }: Pick<PostgresFixture, "admin" | "schema">,
  writers: readonly Writer[],
): Promise<void> {
  for (const { held, acknowledged } of writers) {
    const rows = await admin.unsafe(
      `SELECT seq::int, checkpoint_id FROM "${schema}".checkpoints WHERE thread_id = $1 ORDER BY seq`,
      [held.threadId],
    );
    expect([...rows]).toEqual(
      acknowledged.map(({ seq, checkpoint }) => ({ seq, checkpoint_id: checkpoint!.checkpointId })),
    );
    const [head] = await admin.unsafe(`SELECT commit_id FROM "${schema}".threads WHERE thread_id = $1`, [
      held.threadId,
    ]);
    expect(head?.commit_id ?? null).toBe(acknowledged.at(-1)?.commitId ?? null);
    const [writes] = await admin.unsafe(`SELECT count(*)::int AS n FROM "${schema}".writes WHERE thread_id = $1`, [
      held.threadId,
    ]);
    expect(writes?.n).toBe(acknowledged.length);
  }
}
