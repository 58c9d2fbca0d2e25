/** Runs the same functional API programs on LangGraph.js and agentmatic, and compares their results and streams. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { beforeAll, describe, expect, test } from "vitest";
import * as agentmatic from "../../../../src/mod.ts";
import { requirePackages } from "../../../support/tools.ts";

type Library = Pick<
  typeof agentmatic,
  | "entrypoint"
  | "task"
  | "getPreviousState"
  | "interrupt"
  | "Command"
  | "StateGraph"
  | "Annotation"
  | "START"
  | "isInterrupted"
> & { readonly MemorySaver: new () => agentmatic.MemorySaver };

let langGraph: Library;

beforeAll(async () => {
  const folder = join(requirePackages("langgraph"), "@langchain", "langgraph");
  langGraph = (await import(pathToFileURL(join(folder, "dist", "index.js")).href)) as Library;
});

const thread = { configurable: { thread_id: "t" } };

async function collect(stream: AsyncIterable<unknown> | Promise<AsyncIterable<unknown>>): Promise<unknown[]> {
  const all: unknown[] = [];
  for await (const item of await stream) all.push(item);
  return all;
}

/** Masks interrupt IDs, which differ between the libraries. */
function maskIds(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value ?? null, (key, part: unknown) => (key === "id" ? "id" : part)));
}

async function expectSameResult(program: (library: Library) => Promise<unknown>): Promise<unknown> {
  const expected = maskIds(await program(langGraph));
  expect(maskIds(await program(agentmatic as unknown as Library))).toEqual(expected);
  return expected;
}

function review({ entrypoint, task, interrupt, MemorySaver }: Library, runs: string[]) {
  const write = task("write", async (topic: string) => {
    runs.push(`write ${topic}`);
    return `about ${topic}`;
  });
  const rate = task("rate", async (topic: string) => {
    runs.push(`rate ${topic}`);
    return { stars: topic.length };
  });
  return entrypoint({ name: "review", checkpointer: new MemorySaver() }, async (topic: string) => {
    const [essay, { stars }] = await Promise.all([write(topic), rate(topic)]);
    const verdict = interrupt<string>({ essay });
    return { essay, stars, verdict };
  });
}

describe("matches LangGraph.js", () => {
  test("task updates of an interrupted and a resumed run", async () => {
    const seen = await expectSameResult(async (library) => {
      const runs: string[] = [];
      const graph = review(library, runs);
      const first = await collect(graph.stream("cats", thread));
      const second = await collect(graph.stream(new library.Command({ resume: "fine" }), thread));
      return { first, second, runs };
    });
    expect(seen).toMatchObject({ runs: ["write cats", "rate cats"], second: [{}, {}, { review: { stars: 4 } }] });
  });

  test("results of invoke, states and history", async () => {
    await expectSameResult(async (library) => {
      const graph = review(library, []);
      const interrupted = await graph.invoke("cats", thread);
      const before = await graph.getState(thread);
      const end = await graph.invoke(new library.Command({ resume: "fine" }), thread);
      const after = await graph.getState(thread);
      const again = await graph.invoke("dogs", thread);
      const history = (await collect(graph.getStateHistory(thread))) as { values: unknown; next: unknown }[];
      return [
        [
          interrupted,
          library.isInterrupted(interrupted),
          before?.values,
          before?.next,
          end,
          after?.values,
          after?.next,
          again,
        ],
        history.map(({ values, next }) => [values, next]),
      ];
    });
  });

  test("state saved by entrypoint.final and updateState", async () => {
    const seen = await expectSameResult(async ({ entrypoint, getPreviousState, MemorySaver }) => {
      const sum = entrypoint({ name: "sum", checkpointer: new MemorySaver() }, async (n: number) => {
        const previous = getPreviousState<number>() ?? 0;
        return entrypoint.final({ value: previous, save: previous + n });
      });
      const results: unknown[] = [];
      for (const n of [3, 4]) results.push(await sum.invoke(n, thread));
      results.push((await sum.getState(thread))?.values);
      await sum.updateState(thread, 42);
      results.push((await sum.getState(thread))?.values, await sum.invoke(1, thread));
      await sum.updateState(thread, entrypoint.final({ value: 1, save: 77 }));
      results.push(await sum.invoke(5, thread), await sum.invoke(0, { configurable: { thread_id: "u" } }));
      return results;
    });
    expect(seen).toEqual([0, 3, 3, 42, 42, 77, 0]);
  });

  test("tasks and entrypoints in nodes, and entrypoints as nodes", async () => {
    await expectSameResult(async ({ entrypoint, task, StateGraph, Annotation, START, MemorySaver }) => {
      const State = Annotation.Root({ n: Annotation<number>() });
      const double = task("double", async (n: number) => n * 2);
      const inner = entrypoint("inner", async (n: number) => n + 1);
      const whole = entrypoint("whole", async ({ n }: { n: number }) => ({ n: n * 10 }));
      const graph = new StateGraph(State)
        .addNode("a", async ({ n }) => ({ n: (await double(n)) + (await inner.invoke(n)) }))
        .addNode("b", whole)
        .addEdge(START, "a")
        .addEdge("a", "b")
        .compile({ checkpointer: new MemorySaver() });
      return await collect(graph.stream({ n: 1 }, { ...thread, streamMode: "updates" }));
    });
  });

  test("the values stream and the rejection of generators", async () => {
    await expectSameResult(async (library) => {
      const streamed = await collect(review(library, []).stream("cats", { ...thread, streamMode: "values" }));
      let outcome = "";
      try {
        library.task("g", async function* () {} as never);
      } catch (thrown) {
        outcome = (thrown as Error).message.includes("enerator") ? "rejected" : "";
      }
      return [streamed, outcome];
    });
  });
});
