/** What holds for every store with an `Opener`, and what its own tests build with. */
import { expect, test } from "vitest";
import type { Commit, Saver } from "../../src/checkpoint/saver.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../src/mod.ts";
import { noHead } from "../../src/run/claim.ts";
import type { RunSpec } from "../../src/run/record.ts";
import { finishOf, freshId, type Holding, newSpec, nextCommit, stored } from "../../src/testing/fixture.ts";

/** An admission, and the commit that would follow it on a new thread. */
export function opening(given: Partial<RunSpec> = {}, whenBusy: "enqueue" | "reject" = "enqueue") {
  const spec = newSpec(given);
  const { threadId, runId } = spec;
  const claimer = { owner: "worker", nonce: freshId("nonce") };
  const fence = { threadId, epoch: 1, nonce: claimer.nonce };
  const holding: Holding = { threadId, runId, fence, head: noHead, versions: {} };
  return { admission: { spec, coordinator: null, whenBusy, claimer }, first: nextCommit(holding), holding };
}

export const commitsOf = (store: Saver, threadId: string) => store.commits({ threadId, afterSeq: 0, limit: 100 });

/** In one batch. */
export function openAll(store: Saver, all: readonly ReturnType<typeof opening>[]) {
  return all.map(({ admission, first }) => store.opener!.open(admission, first));
}

/** Two nodes; `seen` has the notes that each start of the first was given. */
export async function notes(checkpointer: Saver, during: (runId: string) => Promise<unknown> = async () => {}) {
  const seen: string[][] = [];
  const reducer = (a: string[], b: string[]) => {
    if (b.includes("bad")) throw new Error("a bad note");
    return [...a, ...b];
  };
  const graph = new StateGraph({ notes: Annotation<string[]>({ reducer, default: () => [] }) })
    .addNode("a", async (state, ctx) => {
      seen.push(state.notes);
      await during(ctx.runId);
      return { notes: ["a"] };
    })
    .addNode("b", () => ({ notes: ["b"] }))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .addEdge("b", END)
    .compile({ checkpointer });
  // The first run asks where the store is, and a connection asks about each statement at its first use.
  for (const threadId of ["warm", "warmer"]) await graph.invoke({ notes: [] }, { threadId: freshId(threadId) });
  seen.length = 0;
  return { graph, seen };
}

/** `open` gives one more client of the test's store. */
export function openingTests(open: () => Promise<Saver>): void {
  test("of two processes that make the same threads at once, in opposite orders, one commits on each", async () => {
    const saver = await open();
    const other = await open();
    for (let round = 0; round < 10; round++) {
      const ids = Array.from({ length: 20 }, () => freshId("thread"));
      const [mine, theirs] = [ids, ids.toReversed()].map((each) => each.map((threadId) => opening({ threadId })));
      const answers = await Promise.all([...openAll(saver, mine!), ...openAll(other, theirs!)]);
      for (const threadId of ids) {
        const both = answers.filter(({ record }) => record.spec.threadId === threadId);
        const winners = both.filter(({ claim }) => claim).map(({ record }) => record.spec.runId);
        expect(both.map(({ record }) => record.ticket).sort()).toEqual([1, 2]);
        expect(winners).toHaveLength(1);
        expect((await commitsOf(saver, threadId)).map(({ checkpoint }) => checkpoint.runId)).toEqual(winners);
      }
    }
  });

  test.each<[string, (first: Commit, holding: Holding) => Commit]>([
    ["another epoch", (first) => ({ ...first, fence: { ...first.fence, epoch: 2 } })],
    ["another nonce", (first) => ({ ...first, fence: { ...first.fence, nonce: freshId("nonce") } })],
    ["a head before it", (first) => ({ ...first, expectedHead: "other" })],
    ["the run's end", (first, holding) => ({ ...first, finish: finishOf(holding) })],
    ["a called graph's checkpoint", (_, holding) => nextCommit(holding, { ns: "inside" })],
    ["an id that cannot be stored", (_, holding) => nextCommit(holding, { checkpointId: "\0" })],
  ])("a first commit with %s is left out, and the run is admitted", async (_, spoil) => {
    const saver = await open();
    const { admission, first, holding } = opening();
    const { claim } = await saver.opener!.open(admission, spoil(first, holding));
    expect(claim).toEqual({ fence: holding.fence, head: noHead });
    expect(await commitsOf(saver, holding.threadId)).toEqual([]);
  });

  test("of two processes that make one thread at once, one commits and the other waits its turn", async () => {
    const saver = await open();
    const other = await open();
    for (let round = 0; round < 30; round++) {
      const threadId = freshId("thread");
      const both = [opening({ threadId }), opening({ threadId })];
      const answers = await Promise.all(
        [saver, other].map((one, at) => one.opener!.open(both[at]!.admission, both[at]!.first)),
      );
      const winners = answers.filter(({ claim }) => claim).map(({ record }) => record.spec.runId);
      expect(winners).toHaveLength(1);
      expect((await commitsOf(saver, threadId)).map(({ checkpoint }) => checkpoint.runId)).toEqual(winners);
    }
  });

  test("events, histories, errors and nodes' starts are those of the memory saver, whether the guess is right or wrong", async () => {
    const story = async (store: Saver) => {
      const { graph, seen } = await notes(store);
      const told: unknown[] = [];
      for (const [at, name] of ["p", "p", "q", "r", "s", "bad", "t", "u", "v", "w", "w", "p"].entries()) {
        const config = { threadId: name, runId: `run-${at}` };
        try {
          for await (const event of graph.stream({ notes: [name] }, { ...config, streamMode: ["values", "updates"] }))
            told.push(event);
        } catch (thrown) {
          told.push(String(thrown));
        }
        const { state, ticket } = await stored(store, config.runId);
        told.push(state.status, state.attempt, state.base, state.claimSeq, ticket);
        for await (const { values, next } of graph.getStateHistory({ threadId: name })) told.push([values, next]);
      }
      return { told, seen };
    };
    expect(await story(await open())).toEqual(await story(new MemorySaver()));
  });

  test("calls of one moment on a new thread keep their order", async () => {
    const { graph } = await notes(await open());
    const results = await Promise.all([
      graph.invoke({ notes: ["1"] }, { threadId: "t" }),
      graph.invoke({ notes: ["2"] }, { threadId: "t", durability: "exit" }),
      graph.invoke({ notes: ["3"] }, { threadId: "t" }),
    ]);
    expect(results.at(-1)?.notes.join("")).toBe("1ab2ab3ab");
  });
}
