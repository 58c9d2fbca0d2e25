import { expect, test } from "vitest";
import { makeBloom, mayContain } from "../../../../../adapters/s3/format/bloom-filter.ts";
import {
  type CommitEntry,
  checkpointKey,
  namespaceKey,
  sizeOf,
  type TreeRef,
  unpackNode,
  unpackPage,
} from "../../../../../adapters/s3/format/log-entries.ts";
import {
  newThread,
  packThread,
  type ThreadHeadObject,
  unpackThread,
} from "../../../../../adapters/s3/format/thread-head-object.ts";
import {
  append,
  fanout,
  isFull,
  maxTailBytes,
  maxTailEntries,
  type NewObject,
  spill,
} from "../../../../../adapters/s3/history/paged-log.ts";
import { errorWith } from "../../../../support/error-matchers.ts";

function commit(seq: number, bytes = 10): Omit<CommitEntry, "pos"> {
  const data = new Uint8Array(bytes).fill(seq);
  const place = { ns: "", checkpointId: `c${seq}`, parentId: null, runId: "r", step: seq, versions: { a: seq } };
  return { kind: "commit", seq, epoch: 1, hollow: false, ...place, data };
}

/** Returns a thread with that many commits, the objects that it spilled, and the largest size of its head. */
function growThread(commits: number): {
  thread: ThreadHeadObject;
  objects: Map<string, NewObject["body"]>;
  maxHeadBytes: number;
} {
  const objects = new Map<string, Uint8Array>();
  let thread = newThread("t");
  let maxHeadBytes = 0;
  for (let seq = 1; seq <= commits; seq++) {
    const previous = thread;
    thread = append(thread, [commit(seq)]);
    if (isFull(thread)) {
      // The head only grows between spills, so it is largest just before one.
      maxHeadBytes = Math.max(maxHeadBytes, packThread(previous).length);
      const spilled = spill(thread, () => `k${objects.size}-${Math.floor(seq)}-${nextKey++}`);
      for (const { key, body } of spilled.objects) objects.set(key, body);
      thread = spilled.thread;
    }
  }
  maxHeadBytes = Math.max(maxHeadBytes, packThread(thread).length);
  return { thread, objects, maxHeadBytes };
}

let nextKey = 0;

function seqsBelow(ref: TreeRef, level: number, objects: ReadonlyMap<string, Uint8Array>): number[] {
  const body = objects.get(ref.key)!;
  if (level > 0) return unpackNode(body, ref.key).flatMap((child) => seqsBelow(child, level - 1, objects));
  return unpackPage(body, ref.key).flatMap((entry) => (entry.kind === "commit" ? [entry.seq] : []));
}

test("stores every commit once and in order, with accurate sequence ranges", () => {
  const commits = (maxTailEntries + 1) * fanout * 2 + 100;
  const { thread, objects } = growThread(commits);
  expect(thread.tree.length).toBeGreaterThan(1);
  const seqs = thread.tree.toReversed().flatMap((refs, fromTop) =>
    refs.flatMap((ref) => {
      const below = seqsBelow(ref, thread.tree.length - 1 - fromTop, objects);
      expect([ref.minSeq, ref.maxSeq]).toEqual([below[0], below.at(-1)]);
      return below;
    }),
  );
  const tail = thread.tail.flatMap((entry) => (entry.kind === "commit" ? [entry.seq] : []));
  expect([...seqs, ...tail]).toEqual(Array.from({ length: commits }, (_, index) => index + 1));
});

test("the head stays small however long the thread gets", () => {
  const small = growThread(3_000).maxHeadBytes;
  const big = growThread(40_000).maxHeadBytes;
  expect(big).toBeLessThan(small + 8_000);
  expect(big).toBeLessThan(maxTailBytes);
});

test("round-trips a head, and rejects one that is misplaced, truncated or in a newer format", () => {
  const { thread } = growThread(200);
  const head: ThreadHeadObject = { ...thread, stamps: ["s1", "s0"], nonce: "n", activeRun: "r", touchedMs: 5 };
  expect(unpackThread(packThread(head), "key", "t")).toEqual(head);
  expect(() => unpackThread(packThread(head), "key", "other")).toThrow(
    errorWith("DataLoss", { reason: "wrong-thread" }),
  );
  expect(() => unpackThread(packThread(head).slice(0, 40), "key")).toThrow(
    errorWith("DataLoss", { reason: "truncated" }, "key"),
  );
  const newer = packThread(head);
  newer[3] = 9;
  expect(() => unpackThread(newer, "key")).toThrow(errorWith("FailedPrecondition", {}, 9, 1));
});

test("estimates an entry's size to within 100 bytes", () => {
  const entry = { ...commit(1, 1_000), pos: 1 };
  const thread = append(newThread("t"), [entry]);
  const real = packThread(thread).length - packThread(newThread("t")).length;
  expect(Math.abs(real - sizeOf(entry))).toBeLessThan(100);
});

test("the Bloom filter has no false negatives and few false positives", () => {
  const keys = Array.from({ length: 128 }, (_, index) => checkpointKey({ ns: "", checkpointId: `run/${index}` }));
  const bloom = makeBloom(new Set([...keys, namespaceKey("sub")]));
  for (const key of [...keys, namespaceKey("sub")]) expect(mayContain(bloom, [key])).toBe(true);
  const others = Array.from({ length: 4_000 }, (_, index) => checkpointKey({ ns: "", checkpointId: `other/${index}` }));
  expect(others.filter((key) => mayContain(bloom, [key])).length).toBeLessThan(80);
});
