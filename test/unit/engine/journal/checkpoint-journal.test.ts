// All graphs of a run share one commit sequence, and the store responds asynchronously.
import { expect, it } from "vitest";
import { StoreJournal } from "../../../../src/engine/journal/store-journal.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { Claim, Commit, Saver, WriteResult } from "../../../../src/storage/checkpoint/saver.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const fence = { threadId: "t", epoch: 1, nonce: "n" };
const head = { commitId: null, seq: 0, checkpointId: null, runId: null };
const claim = { fence, head, record: { spec: { runId: "r" } } } as unknown as Claim;
const entry = { ns: "", build: () => ({ writes: [] }) };

/**
 * Creates a store that responds on the next event-loop turn and returns `Conflict` unless a commit extends its head.
 */
function createAsyncStore(rejects: (seq: number) => boolean = () => false) {
  let head: string | null = null;
  const committed: number[] = [];
  const apply = ({ expectedHead, commitId, seq }: Commit): WriteResult => {
    if (rejects(seq)) return { ok: false, error: new AgentmaticError("InvalidArgument", "too big") };
    if (expectedHead !== head) return { ok: false, error: new AgentmaticError("Conflict", "unexpected head") };
    head = commitId;
    committed.push(seq);
    return { ok: true };
  };
  const commit = async (batch: readonly Commit[]) => {
    await new Promise((resolve) => setImmediate(resolve));
    return batch.map(apply);
  };
  return { committed, saver: { kind: "later", commit } as unknown as Saver };
}

const journalOn = (saver: Saver) => new StoreJournal({ saver, claim, ports: systemPorts });

it("sends concurrent commits in sequence, each based on the previous one", async () => {
  const { committed, saver } = createAsyncStore();
  const journal = journalOn(saver);
  const commits = [journal.commit(entry), journal.commit(entry), journal.commit(entry)];
  expect(await commits[0]).toBe(1);
  // This commit is issued while earlier ones are still queued.
  commits.push(journal.commit(entry));
  expect(await Promise.all(commits)).toEqual([1, 2, 3, 4]);
  expect(await journal.finish(entry)).toBe(5);
  expect(committed).toEqual([1, 2, 3, 4, 5]);
});

it("can finish the run after the store rejects a commit", async () => {
  let isBig = true;
  const { committed, saver } = createAsyncStore(() => isBig);
  const journal = journalOn(saver);
  await expect(journal.commit(entry)).rejects.toMatchObject({ error: errorWith("InvalidArgument") });
  isBig = false;
  expect(await journal.finish(entry)).toBe(1);
  expect(committed).toEqual([1]);
});
