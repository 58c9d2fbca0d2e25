/** A saver reads only a long thread's new commits, and never returns what another process has removed. */
import { expect, test } from "vitest";
import { CommitCache } from "../../../../../adapters/postgres/operations/commit-cache.ts";
import { Annotation, type Saver, START, StateGraph } from "../../../../../src/mod.ts";
import { PostgresFixture } from "../fixture.ts";
import { TrafficMeter } from "../traffic-meter.ts";

const lines = (text: string, count = 100) => Array.from({ length: count }, () => text.repeat(1_000));

function append(checkpointer: Saver, log: string[], from: { checkpointId?: string } = {}) {
  return new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
    .addNode("reply", () => ({ log: ["reply"] }))
    .addEdge(START, "reply")
    .compile({ checkpointer })
    .invoke({ log }, { threadId: "t", ...from });
}

test("a second read transfers only the new commits, and its caller owns the bytes", async () => {
  await using fixture = await PostgresFixture.open();
  await using meter = await TrafficMeter.at(fixture.url);
  const [writer, reader] = [await fixture.saver(), await fixture.saver({ url: meter.url })];
  await append(writer, lines("a"));
  (await reader.get("t", ""))!.checkpoint.values.log!.fill(0);
  for (const isNamed of [false, true, false]) {
    await append(writer, lines("b", 1));
    const [expected] = await writer.list({ threadId: "t", limit: 1 });
    meter.responseBytes = 0;
    expect(await reader.get("t", "", isNamed ? expected!.checkpoint.checkpointId : undefined)).toEqual(expected);
    expect(meter.responseBytes).toBeLessThan(10_000);
  }
});

test("reads follow another process's forks, pruning and deletion", async () => {
  await using fixture = await PostgresFixture.open();
  const [writer, reader] = [await fixture.saver(), await fixture.saver()];
  await append(writer, lines("a"));
  const { checkpointId } = (await reader.get("t", ""))!.checkpoint;
  for (const change of [
    // The new thread has the same commit numbers.
    () => writer.deleteThread("t").then(() => append(writer, lines("b"))),
    () => append(writer, ["c"]),
    async () => {
      const earlier = (await writer.list({ threadId: "t", limit: 3 })).at(-1)!.checkpoint;
      await append(writer, ["fork"], { checkpointId: earlier.checkpointId });
    },
    () => writer.prune({ threadId: "t" }),
    () => append(writer, ["d"]).then(() => writer.prune({ threadId: "t" })),
    () => writer.deleteThread("t"),
  ]) {
    await change();
    expect(await reader.get("t", "")).toEqual((await writer.list({ threadId: "t", limit: 1 }))[0]);
  }
  expect(await reader.get("t", "", checkpointId)).toBeUndefined();
});

test("the cache evicts the least recently read thread, and skips small and huge states", () => {
  const cache = new CommitCache(100_000);
  const read = (id: string, bytes: number) =>
    cache.set(id, { seq: 1, rowVersion: "", written: new Map([[1, new Uint8Array(bytes)]]) });
  for (const id of "abcdae") read(id, 24_000);
  read("f", 1_000);
  read("g", 30_000);
  expect([..."abcdefg"].filter((id) => cache.get(id))).toEqual([..."acde"]);
});
