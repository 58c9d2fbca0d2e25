/** Human in the loop: interrupts, resume values and breakpoints. */
import { describe, expect, it } from "vitest";
import { z } from "zod";
import { installAsyncContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import {
  Annotation,
  Command,
  END,
  InMemoryCache,
  interrupt,
  MemorySaver,
  type NodeContext,
  Send,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { collect, listChannel, thread } from "../helpers.ts";

const resume = (answer: unknown) => new Command({ resume: answer });

describe("interrupt", () => {
  const interruptingGraph = (options: object) =>
    new StateGraph({ n: Annotation<number>() })
      .addNode("ask", (_state, ctx) => ({ n: ctx.interrupt<number>("how many?", options) }))
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });

  it("accepts LangGraph.js's responseSchema option", async () => {
    const graph = interruptingGraph({ responseSchema: z.number() });
    await graph.invoke({}, thread);
    await expect(graph.invoke(resume("three"), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
    expect(await graph.invoke(resume(3), thread)).toEqual({ n: 3 });
  });

  it.each([
    [{ shema: z.number() }, "interrupt: shema"],
    [{ responseSchema: { type: "number" } }, "interrupt: schema"],
  ])("rejects a misspelled or invalid schema option: %#", async (options, field) => {
    await expect(interruptingGraph(options).invoke({}, thread)).rejects.toMatchObject({
      code: "NodeFailed",
      cause: invalidField(field),
    });
  });

  it("appears in the stream and the state, and returns the resume value", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => ({ log: [`got ${ctx.interrupt<string>({ question: "name?" })}`] }))
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    const parts = await collect(graph.stream({}, thread));
    const expectedInterrupt = { id: expect.any(String), value: { question: "name?" } };
    expect(parts).toEqual([{ __interrupt__: [expectedInterrupt] }]);
    const state = await graph.getState(thread);
    expect(state).toMatchObject({
      next: ["ask"],
      interrupts: [expectedInterrupt],
      tasks: [{ name: "ask", interrupts: [expectedInterrupt] }],
    });
    expect(await graph.invoke(resume("Ada"), thread)).toEqual({ log: ["got Ada"] });
    expect(await graph.getState(thread)).toMatchObject({ next: [], interrupts: [] });
  });

  it("reruns the node from the start and resumes its interrupts in order", async () => {
    let runs = 0;
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => {
        runs++;
        const first = ctx.interrupt<string>("first?");
        const second = ctx.interrupt<string>(`second, after ${first}?`);
        return { log: [first, second] };
      })
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    const values = async (work: Promise<{ __interrupt__?: readonly { value: unknown }[] }>) =>
      (await work).__interrupt__?.map(({ value }) => value);
    expect(await values(graph.invoke({}, thread))).toEqual(["first?"]);
    expect(await values(graph.invoke(resume("a"), thread))).toEqual(["second, after a?"]);
    expect((await graph.invoke(resume("b"), thread)).log).toEqual(["a", "b"]);
    expect(runs).toBe(3);
  });

  it.each([null, undefined, false, "", { a: 1 }, [1]])("accepts %j as a resume value", async (answer) => {
    const seen: unknown[] = [];
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => void seen.push(ctx.interrupt("?")))
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({}, thread);
    expect(await graph.invoke(resume(answer), thread)).toEqual({ log: [] });
    expect(seen).toEqual([answer]);
  });

  it("is returned but cannot be resumed without a checkpointer", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("?")] }))
      .addEdge(START, "ask")
      .compile();
    expect(await graph.invoke({ log: ["in"] })).toMatchObject({ log: ["in"], __interrupt__: [{ value: "?" }] });
    await expect(graph.invoke(resume("a"))).rejects.toThrow(invalidField("checkpointer"));
  });

  it("the standalone interrupt() finds its node through the async context", async () => {
    const ask = async (question: string) => {
      await Promise.resolve();
      return interrupt<string>(question);
    };
    const graph = new StateGraph({ log: listChannel() })
      .addNode("left", async () => ({ log: [await ask("left?")] }))
      .addNode("right", async () => ({ log: [await ask("right?")] }))
      .addEdge(START, "left")
      .addEdge(START, "right")
      .compile({ checkpointer: new MemorySaver() });
    try {
      const { __interrupt__: pending = [] } = await graph.invoke({}, thread);
      const answers = Object.fromEntries(pending.map(({ id, value }) => [id, `${value} yes`]));
      expect((await graph.invoke(resume(answers), thread)).log).toEqual(["left? yes", "right? yes"]);
      expect(() => interrupt("?")).toThrow(expect.objectContaining({ code: "Unsupported" }));
    } finally {
      installAsyncContext(undefined as never);
    }
  });
});

describe("interrupts and caching", () => {
  it("cached nodes and tasks do not share resume values between threads", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("who?")] }), {
        cachePolicy: { keyFunc: () => "same" },
      })
      .addNode("call", async (_state, { task, interrupt }) => ({
        log: [
          await task({ name: "why", cachePolicy: { keyFunc: () => "same" } }, async () => interrupt<string>("why?")),
        ],
      }))
      .addEdge(START, "ask")
      .addEdge("ask", "call")
      .compile({ checkpointer: new MemorySaver(), cache: new InMemoryCache() });
    for (const threadId of ["Ada", "Bob"]) {
      expect(await graph.invoke({}, { threadId })).toMatchObject({ __interrupt__: [{ value: "who?" }] });
      expect(await graph.invoke(resume(threadId), { threadId })).toMatchObject({ __interrupt__: [{ value: "why?" }] });
      expect(await graph.invoke(resume(`${threadId}'s`), { threadId })).toEqual({ log: [threadId, `${threadId}'s`] });
    }
  });
});

describe("resume schemas", () => {
  const graph = new StateGraph({ amount: Annotation<number>() })
    .addNode("ask", (_state, ctx) => {
      const { amount } = ctx.interrupt("how much?", { schema: z.object({ amount: z.coerce.number().max(100) }) });
      return { amount };
    })
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });

  it("rejects an invalid value with the interrupt ID in its details, and leaves the interrupt pending", async () => {
    const { __interrupt__: pending } = await graph.invoke({}, thread);
    const field = `resume.${pending?.[0]?.id}`;
    for (const bad of [{ amount: 500 }, "much", null]) {
      await expect(graph.invoke(resume(bad), thread)).rejects.toThrow(invalidField(field, "resume: "));
      expect(await graph.getState(thread)).toMatchObject({ next: ["ask"], interrupts: pending });
    }
    // The node receives the parsed value.
    expect(await graph.invoke(resume({ amount: "7" }), thread)).toEqual({ amount: 7 });
  });

  it("rejects an async schema without an unhandled rejection", async () => {
    const validate = async () => Promise.reject(new Error("too late"));
    const schema = { "~standard": { version: 1 as const, vendor: "own", validate } };
    const asyncGraph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => void ctx.interrupt("?", { schema }))
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    await asyncGraph.invoke({}, thread);
    await expect(asyncGraph.invoke(resume("x"), thread)).rejects.toMatchObject({
      code: "NodeFailed",
      cause: { code: "Unsupported" },
    });
  });

  it("rejects one invalid value among several and keeps the valid ones", async () => {
    const ask = (_state: unknown, ctx: NodeContext) => ({
      log: [`${ctx.node} ${ctx.interrupt(`${ctx.node}?`, { schema: z.number() })}`],
    });
    const parallelGraph = new StateGraph({ log: listChannel() })
      .addNode({ left: ask, right: ask })
      .addEdge(START, "left")
      .addEdge(START, "right")
      .compile({ checkpointer: new MemorySaver() });
    const { __interrupt__: pending = [] } = await parallelGraph.invoke({}, thread);
    const idOf = (value: string) => pending.find((entry) => entry.value === value)!.id;
    const answers = { [idOf("left?")]: 1, [idOf("right?")]: "two" };
    await expect(parallelGraph.invoke(resume(answers), thread)).rejects.toThrow(idOf("right?"));
    expect((await parallelGraph.getState(thread))?.interrupts).toEqual([{ id: idOf("right?"), value: "right?" }]);
    expect((await parallelGraph.invoke(resume({ [idOf("right?")]: 2 }), thread)).log).toEqual(["left 1", "right 2"]);
  });
});

it("an invalid resume value does not discard the node's earlier ones", async () => {
  const graph = new StateGraph({ log: listChannel() })
    .addNode("ask", (_state, ctx) => {
      const first = ctx.interrupt("first?", { schema: z.string() });
      const second = ctx.interrupt(`second after ${first}?`, { schema: z.number() });
      return { log: [first, `${second}`] };
    })
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, thread);
  await graph.invoke(resume("one"), thread);
  await expect(graph.invoke(resume("two"), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
  expect((await graph.getState(thread))?.interrupts.map(({ value }) => value)).toEqual(["second after one?"]);
  expect((await graph.invoke(resume(2), thread)).log).toEqual(["one", "2"]);
});

describe("parallel interrupts", () => {
  let runs: string[] = [];
  const graph = new StateGraph({ log: listChannel() })
    .addNode<string>("ask", (item, ctx) => {
      runs.push(item);
      return { log: [`${item}: ${ctx.interrupt(item)}`] };
    })
    .addNode("beside", async () => {
      runs.push("beside");
      return { log: ["beside"] };
    })
    .addNode("after", () => ({ log: ["after"] }))
    .addConditionalEdges(START, () => ["beside", ...["a", "b", "c"].map((item) => new Send("ask", item))], [
      "ask",
      "beside",
    ])
    .addEdge("ask", "after")
    .compile({ checkpointer: new MemorySaver() });
  const begin = async (threadId: string) => {
    runs = [];
    const { __interrupt__: pending = [] } = await graph.invoke({}, { threadId });
    return Object.fromEntries(pending.map(({ id, value }) => [value, id])) as Record<string, string>;
  };

  it("can all be resumed by ID in one call, without repeating finished tasks", async () => {
    const ids = await begin("all");
    expect(Object.keys(ids)).toEqual(["a", "b", "c"]);
    const answers = { [ids.c!]: 3, [ids.a!]: 1, [ids.b!]: 2 };
    const end = await graph.invoke(resume(answers), { threadId: "all" });
    expect(end.log).toEqual(["beside", "a: 1", "b: 2", "c: 3", "after"]);
    expect(runs.filter((entry) => entry === "beside")).toHaveLength(1);
  });

  it("can be resumed one at a time in any order", async () => {
    const ids = await begin("parts");
    const rest = await graph.invoke(resume({ [ids.b!]: 2 }), { threadId: "parts" });
    expect(rest.__interrupt__?.map(({ value }) => value)).toEqual(["a", "c"]);
    expect((await graph.getState({ threadId: "parts" }))?.interrupts.map(({ value }) => value)).toEqual(["a", "c"]);
    await graph.invoke(resume({ [ids.c!]: 3 }), { threadId: "parts" });
    const end = await graph.invoke(resume({ [ids.a!]: 1 }), { threadId: "parts" });
    expect(end.log).toEqual(["beside", "a: 1", "b: 2", "c: 3", "after"]);
    // Task b runs once to interrupt and once to resume. Resuming the others must not rerun it.
    expect(runs.filter((entry) => entry === "b")).toHaveLength(2);
  });

  it("are listed in task order, whichever was raised first", async () => {
    const asked: string[] = [];
    const graph = new StateGraph({ log: listChannel() })
      .addNode<string>("ask", async (item, ctx) => {
        if (item === "first") await until(() => asked.length > 0, { what: "the second task to interrupt" });
        asked.push(item);
        return { log: [ctx.interrupt<string>(item)] };
      })
      .addConditionalEdges(START, () => [new Send("ask", "first"), new Send("ask", "second")], ["ask"])
      .compile({ checkpointer: new MemorySaver() });
    const { __interrupt__: pending } = await graph.invoke({}, { threadId: "order" });
    expect(asked).toEqual(["second", "first"]);
    expect(pending?.map(({ value }) => value)).toEqual(["first", "second"]);
    expect((await graph.getState({ threadId: "order" }))?.interrupts).toEqual(pending);
  });

  it("reject a resume value with no ID or an unknown ID", async () => {
    const ids = await begin("wrong");
    await expect(graph.invoke(resume("yes"), { threadId: "wrong" })).rejects.toThrow(ids.a);
    await expect(graph.invoke(resume({ [`${ids.a}9`]: 1 }), { threadId: "wrong" })).rejects.toThrow(
      invalidField(`resume.${ids.a}9`),
    );
    expect((await graph.getState({ threadId: "wrong" }))?.interrupts).toHaveLength(3);
  });

  it("each iteration of a loop interrupts again and gets its own resume value", async () => {
    const loop = new StateGraph({ log: listChannel() })
      .addNode("ask", ({ log }, ctx) => ({ log: [ctx.interrupt<string>(`round ${log.length}`)] }))
      .addConditionalEdges("ask", ({ log }) => (log.at(-1) === "stop" ? END : "ask"), ["ask", END])
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    const asked: unknown[] = [];
    let end = await loop.invoke({}, thread);
    for (const answer of ["one", "two", "stop"]) {
      asked.push(end.__interrupt__?.[0]?.value);
      end = await loop.invoke(resume(answer), thread);
    }
    expect(asked).toEqual(["round 0", "round 1", "round 2"]);
    expect(end).toEqual({ log: ["one", "two", "stop"] });
  });
});

describe("breakpoints", () => {
  const buildGraph = (options: Parameters<StateGraph["compile"]>[0] = {}) =>
    new StateGraph({ n: Annotation<number>(), log: listChannel() })
      .addSequence(
        ["a", "b", "c"].map((name) => [name, ({ n }: { n: number }) => ({ n: n + 1, log: [name] })] as const),
      )
      .addEdge(START, "a")
      .compile({ checkpointer: new MemorySaver(), ...options });
  /** Runs the graph to its end, and returns the log at each pause and at the end. */
  const collectPauses = async (graph: ReturnType<typeof buildGraph>, config: object = {}) => {
    const seen: string[] = [];
    let end = await graph.invoke({ n: 0 }, { ...thread, ...config });
    for (let rounds = 0; rounds < 10; rounds++) {
      seen.push(end.log.join(""));
      if ((await graph.getState(thread))?.next.length === 0) break;
      end = await graph.invoke(null, { ...thread, ...config });
    }
    return seen;
  };

  it.each([
    ["before, by name", { interruptBefore: ["b", "c"] }, ["a", "ab", "abc"]],
    ["before, all", { interruptBefore: "*" }, ["", "a", "ab", "abc"]],
    ["after, by name", { interruptAfter: ["a"] }, ["a", "abc"]],
    ["after, all", { interruptAfter: "*" }, ["a", "ab", "abc"]],
    ["before and after", { interruptBefore: ["c"], interruptAfter: ["a"] }, ["a", "ab", "abc"]],
  ] as const)("pauses %s, as a compile option and as a run option", async (_what, options, expected) => {
    expect(await collectPauses(buildGraph(options as object))).toEqual(expected);
    expect(await collectPauses(buildGraph(), options)).toEqual(expected);
  });

  it("interruptBeforeWhen receives the state and the next nodes", async () => {
    const asked: unknown[] = [];
    const graph = buildGraph({
      interruptBeforeWhen: (state: { n: number }, next: readonly string[]) => {
        asked.push([state.n, ...next]);
        return state.n === 1;
      },
    });
    expect(await collectPauses(graph)).toEqual(["a", "abc"]);
    expect(asked).toEqual([
      [0, "a"],
      [1, "b"],
      [2, "c"],
    ]);
  });

  it("interruptAfterWhen receives the state and the nodes that ran", async () => {
    const graph = buildGraph({ interruptAfterWhen: (state: { n: number }, ran) => state.n === 2 && ran[0] === "b" });
    expect(await collectPauses(graph)).toEqual(["ab", "abc"]);
  });

  it("resumes with a state update made during the pause", async () => {
    const graph = buildGraph({ interruptBefore: ["b"] });
    await graph.invoke({ n: 0 }, thread);
    await graph.updateState(thread, { n: 40 }, "a");
    expect(await graph.invoke(null, thread)).toMatchObject({ n: 42 });
  });

  it("rejects throwing predicates, async predicates and unknown node names", async () => {
    const bad = buildGraph({
      name: "careful",
      interruptBeforeWhen: () => {
        throw new Error("oops");
      },
    });
    await expect(bad.invoke({ n: 0 }, thread)).rejects.toMatchObject({
      code: "NodeFailed",
      message: mentioning("careful", "oops"),
    });
    const asyncGraph = buildGraph({
      name: "careful",
      interruptBeforeWhen: (async () => Promise.reject("no")) as never,
    });
    await expect(asyncGraph.invoke({ n: 0 }, { threadId: "late" })).rejects.toMatchObject({
      code: "NodeFailed",
      message: mentioning("careful"),
      cause: { name: "TypeError" },
    });
    expect(() => buildGraph({ interruptBefore: ["nowhere"] })).toThrow(errorWith("InvalidGraph", { node: "nowhere" }));
    await expect(buildGraph().invoke({ n: 0 }, { ...thread, interruptAfter: ["nowhere"] })).rejects.toThrow(
      invalidField("interruptAfter", "nowhere"),
    );
  });
});
