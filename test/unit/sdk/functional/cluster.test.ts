/** Runs entrypoints on workers through the RPC layer. */
import { expect, test } from "vitest";
import { Command, entrypoint, isInterrupted, MemorySaver } from "../../../../src/mod.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { collect } from "../../../support/collect.ts";

const runs: string[] = [];
let onTask = async () => {};

const review = (options: object) =>
  entrypoint({ name: "review", ...options }, async (topic: string, ctx) => {
    const essay = await ctx.task(
      "write",
      async (what: string) => {
        runs.push("write");
        await onTask();
        return `about ${what}`;
      },
      topic,
    );
    const verdict = ctx.interrupt<string>({ essay });
    return entrypoint.final({ value: [essay, verdict, ctx.previous], save: verdict });
  });

async function setUp() {
  const cluster = await InProcessCluster.start([review({ checkpointer: new MemorySaver() }).plan]);
  return { cluster, graph: review({ checkpointer: cluster.saver, cluster: { runner: () => cluster.coordinator } }) };
}

test("runs, interrupts and saves state on a worker", async () => {
  const { cluster, graph } = await setUp();
  await using _ = cluster;
  runs.length = 0;
  const thread = { threadId: "t" };
  expect(isInterrupted(await graph.invoke("cats", thread))).toBe(true);
  expect(await graph.invoke(new Command({ resume: "good" }), { ...thread, runId: "second" })).toEqual([
    "about cats",
    "good",
    undefined,
  ]);
  // A repeated runId gets its result from the store.
  expect(await graph.invoke(new Command({ resume: "good" }), { ...thread, runId: "second" })).toEqual([
    "about cats",
    "good",
    undefined,
  ]);
  expect((await graph.getState(thread))?.values).toEqual(["about cats", "good", undefined]);
  expect(runs).toEqual(["write"]);
  await graph.invoke("dogs", thread);
  expect(await graph.invoke(new Command({ resume: "bad" }), thread)).toEqual(["about dogs", "bad", "good"]);
});

test("streams task results and survives a dropped connection", async () => {
  const { cluster, graph } = await setUp();
  await using _ = cluster;
  const thread = { threadId: "t" };
  expect(await collect(graph.stream("cats", thread))).toEqual([
    { write: "about cats" },
    { __interrupt__: [{ id: expect.any(String), value: { essay: "about cats" } }] },
  ]);
  const modes = ["updates", "values"] as const;
  expect(await collect(graph.stream(new Command({ resume: "good" }), { ...thread, streamMode: modes }))).toEqual([
    ["updates", { write: "about cats", __metadata__: { cached: true } }],
    ["updates", { review: ["about cats", "good", undefined] }],
    ["values", ["about cats", "good", undefined]],
  ]);
  onTask = async () => cluster.disconnect();
  const seen = (await collect(graph.stream("dogs", { threadId: "u" }))) as Record<string, unknown>[];
  onTask = async () => {};
  expect(seen.at(-1)).toMatchObject({ __interrupt__: [{ value: { essay: "about dogs" } }] });
});
