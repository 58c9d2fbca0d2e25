/** A commit stores only its own changes, so storage grows linearly with a thread's length. */
import { expect, test } from "vitest";
import { piecesMax } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  commitFinalStep,
  type HeldClaim,
  nextCommit,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

const steps = 500;
const payload = 1_024;

/** Builds a commit of a growing list: a full value first, and then one delta per step. */
function listStep(held: HeldClaim, pieces: number[], full: { at: number }) {
  const seq = held.head.seq + 1;
  const text = bytes(String(seq).padEnd(payload - 2, "x"));
  const commit = nextCommit(held, { values: {} });
  const base = { ...commit.checkpoint!, versions: { list: full.at } };
  if (seq === 1) {
    full.at = 1;
    return { ...commit, checkpoint: { ...base, versions: { list: 1 }, values: { list: text } } };
  }
  pieces.push(seq);
  if (pieces.length > piecesMax) pieces.shift();
  return { ...commit, checkpoint: { ...base, deltas: { list: [...pieces] }, changes: { list: text } } };
}

test("memory and traffic grow linearly over 500 steps of 1 KiB", async () => {
  await using fixture = await RedisFixture.open();
  await using network = await RedisProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  const held = await admitAndClaim(saver);
  const pieces: number[] = [];
  const full = { at: 0 };
  const sizes: number[] = [];
  const wire: number[] = [];
  for (let step = 1; step <= steps; step++) {
    const commit = listStep(held, pieces, full);
    expect(await saver.commit([commit])).toEqual([{ ok: true }]);
    advanceHead(held, commit);
    if (step % 50 !== 0) continue;
    sizes.push(await fixture.bytesOf(held.threadId));
    wire.push(network.sentBytes);
  }
  expect(sizes.at(-1)! / (steps * payload)).toBeLessThan(2);
  const growth = sizes.map((size, at) => size - (sizes[at - 1] ?? 0));
  // Hash tables grow by doubling, which makes single samples noisy, so this compares the two halves.
  const half = (from: number) => growth.slice(from, from + 5).reduce((sum, bytes) => sum + bytes, 0);
  expect(half(5)).toBeLessThan(half(0) * 1.2);
  expect(wire.at(-1)! - wire.at(-2)!).toBeLessThan((wire[1]! - wire[0]!) * 1.2);
});

test("pruning frees memory", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  for (let step = 0; step < 100; step++) {
    const commit = nextCommit(held, { values: { text: bytes("x".repeat(payload)) } });
    expect(await saver.commit([commit])).toEqual([{ ok: true }]);
    advanceHead(held, commit);
  }
  await commitFinalStep(saver, held);
  const before = await fixture.bytesOf(held.threadId);
  expect(await saver.prune({ threadId: held.threadId, keepLast: 2 })).toBe(99);
  expect(await fixture.bytesOf(held.threadId)).toBeLessThan(before / 10);
});
