/** A commit workload to run during server failures, and a check of what it stored. */
import { expect } from "vitest";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import type { Commit } from "../../../../src/checkpoint/saver.ts";
import {
  admitAndClaim,
  advanceHead,
  type HeldClaim,
  nextCommit,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import type { Stage } from "./fixture.ts";

export interface Line {
  readonly holding: HeldClaim;
  readonly acknowledged: Commit[];
}

/** Commits sequentially and, like the engine, retries the same commit while its outcome is unknown. */
export async function work(saver: PostgresSaver, { holding, acknowledged }: Line, goOn: () => boolean): Promise<void> {
  while (goOn()) {
    const commit = nextCommit(holding, { writes: [taskWrites(holding, `task-${holding.head.seq}`)] });
    for (;;) {
      const [result] = await saver.commit([commit]);
      if (result?.ok) break;
      // Any other error would mean that the store lost a fence or a head.
      expect(result?.error.code).toBe("Unavailable");
    }
    advanceHead(holding, commit);
    acknowledged.push(commit);
  }
}

export async function lines(saver: PostgresSaver, count: number): Promise<Line[]> {
  return Promise.all(
    Array.from({ length: count }, async () => ({ holding: await admitAndClaim(saver), acknowledged: [] })),
  );
}

export async function expectExactlyOnce(
  { admin, schema }: Pick<Stage, "admin" | "schema">,
  all: readonly Line[],
): Promise<void> {
  for (const { holding, acknowledged } of all) {
    const rows = await admin.unsafe(
      `SELECT seq::int, checkpoint_id FROM "${schema}".checkpoints WHERE thread_id = $1 ORDER BY seq`,
      [holding.threadId],
    );
    expect([...rows]).toEqual(
      acknowledged.map(({ seq, checkpoint }) => ({ seq, checkpoint_id: checkpoint!.checkpointId })),
    );
    const [head] = await admin.unsafe(`SELECT commit_id FROM "${schema}".threads WHERE thread_id = $1`, [
      holding.threadId,
    ]);
    expect(head?.commit_id ?? null).toBe(acknowledged.at(-1)?.commitId ?? null);
    const [writes] = await admin.unsafe(`SELECT count(*)::int AS n FROM "${schema}".writes WHERE thread_id = $1`, [
      holding.threadId,
    ]);
    expect(writes?.n).toBe(acknowledged.length);
  }
}
