/** In-process runs on Redis: admission order and lost responses. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { freshId } from "../../../../src/testing/conformance/fixtures.ts";
import { commitsOf, createNotesGraph } from "../notes-graph.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

let fixture: RedisFixture;

beforeEach(async () => {
  fixture = await RedisFixture.open();
});

afterEach(() => fixture[Symbol.asyncDispose]());

test("concurrent calls on a new thread keep their order", async () => {
  const { graph } = await createNotesGraph(await fixture.saver());
  const results = await Promise.all([
    graph.invoke({ notes: ["1"] }, { threadId: "t" }),
    graph.invoke({ notes: ["2"] }, { threadId: "t", durability: "exit" }),
    graph.invoke({ notes: ["3"] }, { threadId: "t" }),
  ]);
  expect(results.at(-1)?.notes.join("")).toBe("1ab2ab3ab");
});

test("P7: commits each step once, whichever response is lost", async () => {
  await using network = await RedisProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  const { graph, seen } = await createNotesGraph(saver);
  for (let lostAt = 1; lostAt <= 6; lostAt++) {
    const threadId = freshId("thread");
    let responses = 0;
    network.onResponse = () => ++responses !== lostAt;
    expect(await graph.invoke({ notes: ["in"] }, { threadId })).toEqual({ notes: ["in", "a", "b"] });
    expect((await commitsOf(saver, threadId)).map(({ checkpoint }) => checkpoint.step)).toEqual([0, 1, 2]);
  }
  expect(seen).toHaveLength(6);
});
