// A prune cleans up values after it deletes checkpoints. By then, another client may have changed the thread.
import { describe, expect, test } from "vitest";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  bytes,
  commitFinalStep,
  commitStep,
  freshId,
  text,
} from "../../../src/testing/conformance/fixtures.ts";
import { Gate, stores } from "./pausable-stores.ts";

/** Stores a finished run with one commit for each list of channels. */
async function write(saver: Saver, threadId: string, value: string, commits: readonly string[][]): Promise<void> {
  const claim = await admitAndClaim(saver, { threadId });
  for (const channels of commits) {
    await commitStep(saver, claim, { values: Object.fromEntries(channels.map((name) => [name, bytes(value)])) });
  }
  await commitFinalStep(saver, claim);
}

type Action = (saver: Saver, threadId: string) => Promise<unknown>;

describe.each(Object.keys(stores) as (keyof typeof stores)[])("%s", (name) => {
  /** Pauses a prune before each of its requests in turn, and runs `meanwhile` during the pause. */
  async function withPausedPrune(keepLast: number, meanwhile: Action, check: Action): Promise<void> {
    const createStore = await stores[name]();
    for (let after = 0; ; after++) {
      await using store = await createStore();
      const [gate, threadId] = [new Gate(), freshId("thread")];
      const [slow, quick] = [store.open(gate), store.open()];
      await write(slow, threadId, "old", [["a", "b"], ["count"], ["b"]]);
      const { reached, open } = gate.close(after, false);
      const pruning = slow.prune({ threadId, keepLast });
      if ((await Promise.race([reached, pruning])) !== undefined) return expect(after).toBeGreaterThan(1);
      await meanwhile(quick, threadId);
      open();
      await pruning;
      await check(store.open(), threadId);
    }
  }

  test("a delayed prune keeps the values of a thread that was deleted and recreated", () =>
    withPausedPrune(
      1,
      async (saver, threadId) => {
        await saver.deleteThread(threadId);
        await write(saver, threadId, "new", [["a"], ["b"], ["c"]]);
        await saver.prune({ threadId });
      },
      async (saver, threadId) => {
        const { a, b, c } = (await saver.get(threadId, ""))!.checkpoint.values;
        expect([a, b, c].map(text)).toEqual(["new", "new", "new"]);
      },
    ));

  test("a delayed prune does not restore values that another prune removed", () =>
    withPausedPrune(
      3,
      (saver, threadId) => saver.prune({ threadId }),
      async (saver, threadId) => {
        const [first] = await saver.commits({ threadId, afterSeq: 0, limit: 1 });
        expect(Object.keys(first!.checkpoint.values)).toEqual(["a"]);
      },
    ));
});
