/** In-process runs on Redis: admission order and lost responses. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { freshId } from "../../../../src/testing/conformance/fixtures.ts";
import { commitsOf, notes } from "../notes-graph.ts";
import { Network, Stage } from "./fixture.ts";

let stage: Stage;

beforeEach(async () => {
  stage = await Stage.open();
});

afterEach(() => stage[Symbol.asyncDispose]());

test("concurrent calls on a new thread keep their order", async () => {
  const { graph } = await notes(await stage.saver());
  const results = await Promise.all([
    graph.invoke({ notes: ["1"] }, { threadId: "t" }),
    graph.invoke({ notes: ["2"] }, { threadId: "t", durability: "exit" }),
    graph.invoke({ notes: ["3"] }, { threadId: "t" }),
  ]);
  expect(results.at(-1)?.notes.join("")).toBe("1ab2ab3ab");
});

test("P7: commits each step once, whichever response is lost", async () => {
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  const { graph, seen } = await notes(saver);
  for (let lostAt = 1; lostAt <= 6; lostAt++) {
    const threadId = freshId("thread");
    let answers = 0;
    network.onAnswer = () => ++answers !== lostAt;
    expect(await graph.invoke({ notes: ["in"] }, { threadId })).toEqual({ notes: ["in", "a", "b"] });
    expect((await commitsOf(saver, threadId)).map(({ checkpoint }) => checkpoint.step)).toEqual([0, 1, 2]);
  }
  expect(seen).toHaveLength(6);
});
