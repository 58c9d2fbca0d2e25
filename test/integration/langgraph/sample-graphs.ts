/** LangGraph.js graphs for the tests, and a gate that pauses them. */
import { AIMessage } from "@langchain/core/messages";
import {
  Annotation,
  type BaseCheckpointSaver,
  Command,
  type CompiledStateGraph,
  END,
  interrupt,
  MessagesAnnotation,
  Send,
  START,
  StateGraph,
} from "@langchain/langgraph";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

export const State = Annotation.Root({
  log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  last: Annotation<string>(),
});

// biome-ignore lint/suspicious/noExplicitAny: the names of its nodes are part of a graph's type
export type Graph = CompiledStateGraph<any, any, any>;

/** Blocks callers of `pass()` until the test calls `open()`. `reached` resolves when the first caller arrives. */
export class Gate {
  readonly #reached: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #open: PromiseWithResolvers<void> = Promise.withResolvers();

  get reached(): Promise<void> {
    return this.#reached.promise;
  }

  open(): void {
    this.#open.resolve();
  }

  async pass(): Promise<void> {
    this.#reached.resolve();
    await this.#open.promise;
  }
}

/** Builds a → b → c. Node b waits at the gate. */
export function chainGraph(checkpointer: BaseCheckpointSaver, name = "", gate?: Gate): Graph {
  return new StateGraph(State)
    .addNode("a", () => ({ log: [`${name}a`] }))
    .addNode("b", async () => {
      await gate?.pass();
      return { log: [`${name}b`] };
    })
    .addNode("c", () => ({ log: [`${name}c`], last: name }))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .addEdge("b", "c")
    .addEdge("c", END)
    .compile({ checkpointer });
}

/** Interrupts twice at the same root checkpoint, either in one node or in two nodes of a subgraph. */
export function twoInterruptsGraph(checkpointer: BaseCheckpointSaver, where: "node" | "subgraph"): Graph {
  const interruptAndLog = (name: string) => `${name} ${interrupt(`${name}?`)}`;
  const inner = new StateGraph(State)
    .addNode("pay", () => ({ log: [interruptAndLog("pay")] }))
    .addNode("mail", () => ({ log: [interruptAndLog("mail")] }))
    .addEdge(START, "pay")
    .addEdge("pay", "mail")
    .compile();
  return new StateGraph(State)
    .addNode("ask", where === "node" ? () => ({ log: [interruptAndLog("pay"), interruptAndLog("mail")] }) : inner)
    .addEdge(START, "ask")
    .compile({ checkpointer });
}

/** Wraps a store so that a writer waits at the gate after reading and before claiming the thread. */
export function withDelayedClaim(store: Saver, gate: Gate): Saver {
  return overrideMethods<Saver>(store, {
    async admit(admission) {
      await gate.pass();
      return await store.admit(admission);
    },
  });
}

/** Combines Send tasks, a fan-in and a subgraph that interrupts. */
export function featureGraph(checkpointer: BaseCheckpointSaver): Graph {
  const inner = new StateGraph(State)
    .addNode("first", () => ({ log: ["first"] }))
    .addNode("ask", () => ({ log: [`resumed ${interrupt("what?")}`] }))
    .addEdge(START, "first")
    .addEdge("first", "ask")
    .compile();
  return new StateGraph(State)
    .addNode("fan", () => ({ log: ["fan"] }))
    .addNode("part", (state: { n: number }) => ({ log: [`part ${state.n}`] }))
    .addNode("inner", async (state, config) => ({
      log: (await inner.invoke(state, config)).log.slice(state.log.length),
    }))
    .addNode("end", () => new Command({ update: { last: "end" }, goto: END }), { ends: [END] })
    .addEdge(START, "fan")
    .addConditionalEdges("fan", () => [1, 2, 3].map((n) => new Send("part", { n })), ["part"])
    .addEdge("part", "inner")
    .addEdge("inner", "end")
    .compile({ checkpointer });
}

/** Has two parallel interrupts, a join, and a node that only a caller's goto reaches. */
export function interruptGraph(checkpointer?: BaseCheckpointSaver): Graph {
  const interruptAndLog = (name: string) => () => ({ log: [`${name} ${JSON.stringify(interrupt(`${name}?`))}`] });
  return new StateGraph(State)
    .addNode("one", interruptAndLog("one"))
    .addNode("two", interruptAndLog("two"))
    .addNode("end", ({ last }) => ({ log: [`end ${last}`] }), { ends: ["aside"] })
    .addNode("aside", () => ({ log: ["aside"] }))
    .addEdge(START, "one")
    .addEdge(START, "two")
    .addEdge(["one", "two"], "end")
    .compile(checkpointer ? { checkpointer } : {});
}

/** Answers each message with an echo of it. */
export function chatGraph(): Graph {
  return new StateGraph(MessagesAnnotation)
    .addNode("reply", ({ messages }) => ({ messages: [new AIMessage(`re: ${messages.at(-1)?.content}`)] }))
    .addEdge(START, "reply")
    .compile();
}

/** Runs `charge` and then `ship`, and awaits `visit` at the start of each. */
export function orderGraph(visit: (node: string, log: readonly string[]) => unknown = () => {}): Graph {
  const step =
    (node: string) =>
    async ({ log }: typeof State.State) => {
      await visit(node, log);
      return { log: [node] };
    };
  return new StateGraph(State)
    .addNode("charge", step("charge"))
    .addNode("ship", step("ship"))
    .addEdge(START, "charge")
    .addEdge("charge", "ship")
    .compile();
}
