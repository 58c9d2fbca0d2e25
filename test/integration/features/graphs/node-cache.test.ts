/** A cached result is shared only between runs with the same graph, input and context. */
import { describe, expect, it } from "vitest";
import {
  Annotation,
  Command,
  END,
  InMemoryCache,
  MemorySaver,
  type Message,
  MessagesAnnotation,
  type NodeContext,
  type Ports,
  Send,
  START,
  StateGraph,
  untracked,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { settle, virtualPorts, watched } from "../../../unit/engine/policy/async-helpers.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

const cachePolicy = true;
const texts = ({ messages }: { messages: readonly Message[] }) => messages.map(({ content }) => content);

class Socket {
  readonly owner: string;

  constructor(owner: string) {
    this.owner = owner;
  }
}

function cachedNodeGraph(run: (q: string, ctx: NodeContext) => unknown, options: object = {}) {
  return new StateGraph({ q: Annotation<string>(), a: Annotation<string>() })
    .addNode("work", async ({ q }, ctx) => ({ a: (await run(q, ctx)) as string }), { input: ["q"], cachePolicy })
    .addEdge(START, "work")
    .compile(options);
}

describe("cache keys", () => {
  it("separates graphs of the same shape, by name if they share a cache", async () => {
    let calls = 0;
    const answer = async (tenant: string, options?: object) =>
      (await cachedNodeGraph((q) => `${tenant}'s ${q} ${++calls}`, options).invoke({ q: "salary" })).a;
    expect([await answer("Ann"), await answer("Bob")]).toEqual(["Ann's salary 1", "Bob's salary 2"]);

    const cache = new InMemoryCache();
    const [ann, bob] = [
      { name: "of-ann", cache },
      { name: "of-bob", cache },
    ];
    expect([await answer("Ann", ann), await answer("Bob", bob)]).toEqual(["Ann's salary 3", "Bob's salary 4"]);
    expect([await answer("Ann", ann), await answer("Bob", bob)]).toEqual(["Ann's salary 3", "Bob's salary 4"]);
  });

  it("separates runs with different contexts", async () => {
    let calls = 0;
    const graph = cachedNodeGraph((q, { context }) => `${context.user}'s ${q} ${++calls}`);
    const ask = async (user: string) => (await graph.invoke({ q: "salary" }, { context: { user } })).a;
    expect([await ask("Ann"), await ask("Bob"), await ask("Ann")]).toEqual([
      "Ann's salary 1",
      "Bob's salary 2",
      "Ann's salary 1",
    ]);
  });

  it("compares unserializable context values by identity", async () => {
    let calls = 0;
    const graph = cachedNodeGraph((q, { context }) => `${(context.socket as Socket).owner}'s ${q} ${++calls}`);
    const [ann, bob] = [new Socket("Ann"), new Socket("Bob")];
    const ask = async (socket: Socket) => (await graph.invoke({ q: "mail" }, { context: { socket } })).a;
    expect([await ask(ann), await ask(bob), await ask(ann)]).toEqual(["Ann's mail 1", "Bob's mail 2", "Ann's mail 1"]);
  });

  it("ignores class instances in untracked channels, but not plain data", async () => {
    let calls = 0;
    const graph = new StateGraph({ q: Annotation<string>(), sock: untracked<unknown>(), a: Annotation<number>() })
      .addNode("work", () => ({ a: ++calls }), { input: ["q", "sock"], cachePolicy })
      .addEdge(START, "work")
      .compile();
    const ask = async (sock: unknown) => (await graph.invoke({ q: "x", sock })).a;
    expect([await ask(new Socket("a")), await ask(new Socket("b")), await ask("a"), await ask("b")]).toEqual([
      1, 1, 2, 3,
    ]);
  });

  it("separates durable tasks with different contexts", async () => {
    const graph = new StateGraph({ a: Annotation<string>() })
      .addNode("work", async (_state, { task, context }) => ({
        a: await task({ name: "look", cachePolicy }, async () => `${context.user}'s`),
      }))
      .addEdge(START, "work")
      .compile();
    const ask = async (user: string) => (await graph.invoke({}, { context: { user } })).a;
    expect([await ask("Ann"), await ask("Bob")]).toEqual(["Ann's", "Bob's"]);
  });
});

describe.each(checkpointerModes)("a cache hit, $mode", ({ compileOptions }) => {
  it("gets new message IDs, within a superstep and across runs", async () => {
    let calls = 0;
    const say = (word: string) => {
      calls++;
      return { messages: [{ role: "assistant", content: word }] };
    };
    const graph = new StateGraph(MessagesAnnotation)
      .addNode<string>("say", say, { cachePolicy })
      .addConditionalEdges(START, () => ["yes", "yes", "no"].map((word) => new Send("say", word)), ["say"])
      .compile(compileOptions());
    const once = await graph.invoke({}, thread);
    expect([texts(once), calls]).toEqual([["yes", "yes", "no"], 2]);
    const twice = await graph.invoke({ messages: compileOptions().checkpointer ? [] : once.messages }, thread);
    expect([texts(twice), calls]).toEqual([["yes", "yes", "no", "yes", "yes", "no"], 2]);
    expect(new Set(twice.messages.map(({ id }) => id)).size).toBe(6);
  });

  it("follows the cached goto and evaluates conditional edges again", async () => {
    let calls = 0;
    const to = (name: string) => () => ({ log: [name] });
    const graph = new StateGraph({ q: Annotation<string>(), vip: Annotation<boolean>(), log: listChannel() })
      .addNode("look", () => new Command({ update: { log: [`look ${++calls}`] }, goto: "both" }), {
        input: ["q"],
        cachePolicy,
        ends: ["both"],
      })
      .addNode("both", to("both"))
      .addNode("fast", to("fast"))
      .addNode("slow", to("slow"))
      .addEdge(START, "look")
      .addConditionalEdges("look", ({ vip }) => (vip ? "fast" : "slow"), ["fast", "slow"])
      .compile(compileOptions());
    const ask = async (vip: boolean) => (await graph.invoke({ q: "tea", vip }, { threadId: `${vip}` })).log;
    expect(await ask(false)).toEqual(["look 1", "both", "slow"]);
    expect(await ask(true)).toEqual(["look 1", "both", "fast"]);
  });
});

it("an error while computing a cache key names the graph and node", async () => {
  const graph = (keyFunc?: () => string) =>
    new StateGraph({ a: Annotation<unknown>() })
      .addNode("work", () => ({}), { cachePolicy: keyFunc ? { keyFunc } : true })
      .addEdge(START, "work")
      .compile({ name: "g" });
  await expect(graph().invoke({ a: new Socket("a") })).rejects.toMatchObject({
    code: "StateNotSerializable",
    message: mentioning("g", "work", "keyFunc", "Socket"),
    details: { graph: "g", node: "work", path: "a" },
  });
  const throwingKeyGraph = graph(() => {
    throw new Error("no such field");
  });
  await expect(throwingKeyGraph.invoke({})).rejects.toMatchObject({
    code: "NodeFailed",
    message: mentioning("g", "work", "no such field"),
  });
});

describe("interrupts", () => {
  it("a resumed node ignores a result that another thread cached in the meantime", async () => {
    let asks = true;
    const graph = new StateGraph({ a: Annotation<string>() })
      .addNode("work", (_state, { interrupt }) => ({ a: asks ? interrupt<string>("who?") : "nobody" }), { cachePolicy })
      .addEdge(START, "work")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({}, { threadId: "Ann" });
    asks = false;
    expect((await graph.invoke({}, { threadId: "Bob" })).a).toBe("nobody");
    asks = true;
    expect((await graph.invoke(new Command({ resume: "Ann" }), { threadId: "Ann" })).a).toBe("Ann");
  });

  it("a conditional edge can interrupt after a cache hit", async () => {
    const graph = new StateGraph({ q: Annotation<string>(), log: listChannel() })
      .addNode("work", () => ({ log: ["work"] }), { input: ["q"], cachePolicy })
      .addNode("on", () => ({ log: ["on"] }))
      .addEdge(START, "work")
      .addConditionalEdges("work", ({ log }, { interrupt }) => (log.length > 1 ? interrupt<string>("on?") : END))
      .compile({ checkpointer: new MemorySaver() });
    expect((await graph.invoke({ q: "x" }, thread)).log).toEqual(["work"]);
    expect(await graph.invoke({ q: "x" }, thread)).toMatchObject({ __interrupt__: [{ value: "on?" }] });
    expect((await graph.invoke(new Command({ resume: "on" }), thread)).log).toEqual(["work", "work", "on"]);
  });
});

describe("a cached computation that hangs", () => {
  function virtualTime() {
    const { clock, ports } = virtualPorts();
    return { clock, ports: { ...systemPorts, ...ports } satisfies Ports };
  }
  /** The first call hangs. */
  function hangOnce() {
    let calls = 0;
    return () => (++calls === 1 ? new Promise<never>(() => {}) : `call ${calls}`);
  }

  it("is taken over by a waiting run when the first run times out", async () => {
    const { clock, ports } = virtualTime();
    const graph = cachedNodeGraph(hangOnce(), { ports });
    const first = watched(graph.invoke({ q: "x" }, { timeout: 100 }));
    await settle();
    const second = watched(graph.invoke({ q: "x" }, { timeout: 1_000 }));
    await settle();
    expect([first.state, second.state]).toEqual(["pending", "pending"]);
    await clock.advance(100);
    await settle();
    expect([first.state, second.value]).toEqual(["rejected", { q: "x", a: "call 2" }]);
  });

  it("does not block the node's next retry attempt", async () => {
    const { clock, ports } = virtualTime();
    const lookup = hangOnce();
    const graph = new StateGraph({ a: Annotation<string>() })
      .addNode("work", async (_state, { task }) => ({ a: await task({ name: "look", cachePolicy }, lookup) }), {
        timeout: 100,
        retryPolicy: { maxAttempts: 2, initialInterval: 1, retryOn: () => true },
      })
      .addEdge(START, "work")
      .compile({ ports });
    const run = watched(graph.invoke({}));
    await settle();
    await clock.advance(100);
    await settle();
    await clock.advance(10);
    await settle();
    expect(run.value).toEqual({ a: "call 2" });
  });

  it("does not block later runs after a sibling node fails its subgraph", async () => {
    const { clock, ports } = virtualTime();
    const lookup = hangOnce();
    let fails = true;
    const inner = new StateGraph({ a: Annotation<string>(), b: Annotation<string>() })
      .addNode("look", async () => ({ a: await lookup() }), { cachePolicy: { keyFunc: () => "same" } })
      .addNode("fail", () => {
        if (fails) throw new Error("down");
      })
      .addEdge(START, "look")
      .addEdge(START, "fail")
      .compile();
    const graph = new StateGraph({ a: Annotation<string>() })
      .addNode("work", async (_state, { invoke }) => {
        const found = await invoke(inner, {}).catch(() => ({ a: "nothing" }));
        return { a: (found as { a: string }).a };
      })
      .addEdge(START, "work")
      .addEdge("work", END)
      .compile({ ports });
    const first = watched(graph.invoke({}));
    await settle();
    await clock.advance(1_000);
    await settle();
    expect(first.value).toEqual({ a: "nothing" });
    fails = false;
    expect(await graph.invoke({})).toEqual({ a: "call 2" });
  });
});
