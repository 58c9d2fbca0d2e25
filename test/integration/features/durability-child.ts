/**
 * Runs a graph on a SQLite file. Usage: `durability-child.ts <file> <options as JSON>`.
 * Prints a line when a node starts, and blocks in `stopIn` so that the test can kill it there. The clock runs fast, so
 * a killed run's lease expires quickly.
 */
import { setImmediate } from "node:timers/promises";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, type Durability, END, type NodeContext, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";

export interface ChildOptions {
  readonly graph: "count" | "wide" | "nested";
  readonly durability: Durability;
  /** The node or step in which to block forever. By default the run completes. */
  readonly stopIn?: string;
  /** The node that throws. */
  readonly failIn?: string;
  readonly interruptBefore?: readonly string[];
}

const [path = "", optionsJson = "{}"] = process.argv.slice(2);
const options = JSON.parse(optionsJson) as ChildOptions;
const print = (text: string) => process.stdout.write(`${text}\n`);

const speed = 20;
const ports = {
  ...systemPorts,
  clock: { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() * speed },
  timers: { after: (ms: number, run: () => void) => systemPorts.timers.after(ms / speed, run) },
};

function enterNode(point: string, ctx: NodeContext): void {
  print(`start ${point} ${ctx.idempotencyKey}`);
  if (point === options.failIn) throw new Error(`${point} fails`);
  if (point !== options.stopIn) return;
  print(`in ${point}`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
}

const saver = new SqliteSaver({ path });
const log = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
const common = { checkpointer: saver, ports, maxSteps: 1_000 };

/** Forty supersteps of one task each. */
const count = new StateGraph({ n: Annotation<number>() })
  .addNode("step", ({ n = 0 }, ctx) => {
    enterNode(`step-${n + 1}`, ctx);
    return { n: n + 1 };
  })
  .addEdge(START, "step")
  .addConditionalEdges("step", ({ n }) => (n < 40 ? "step" : END))
  .compile({ name: "count", ...common });

/** Two parallel tasks. The slow one waits for the quick one's writes to be stored, if the durability stores them. */
const wide = new StateGraph({ log: log() })
  .addNode("quick", (_state, ctx) => {
    enterNode("quick", ctx);
    return { log: ["quick"] };
  })
  .addNode("slow", async (_state, ctx) => {
    const stored = async () =>
      (await saver.get("t", ""))?.writes.some(({ taskId, kind }) => kind === "done" && taskId.endsWith("|quick"));
    while (options.durability !== "exit" && ctx.attempt === 1 && !(await stored())) await setImmediate();
    enterNode("slow", ctx);
    return { log: ["slow"] };
  })
  .addNode("join", (_state, ctx) => {
    enterNode("join", ctx);
    return { log: ["join"] };
  })
  .addEdge(START, "quick")
  .addEdge(START, "slow")
  .addEdge(["quick", "slow"], "join")
  .compile({ name: "wide", ...common });

const inner = new StateGraph({ log: log() })
  .addNode("one", (_state, ctx) => {
    enterNode("one", ctx);
    return { log: ["one"] };
  })
  .addNode("two", (_state, ctx) => {
    enterNode("two", ctx);
    return { log: ["two"] };
  })
  .addEdge(START, "one")
  .addEdge("one", "two")
  .compile();

const nested = new StateGraph({ log: log() })
  .addNode("before", (_state, ctx) => {
    enterNode("before", ctx);
    return { log: ["before"] };
  })
  .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as { log: string[] })
  .addEdge(START, "before")
  .addEdge("before", "call")
  .compile({ name: "nested", ...common });

await saver.setup();
const { durability, interruptBefore } = options;
const config = { threadId: "t", runId: "r", durability, ...(interruptBefore ? { interruptBefore } : {}) };
const running =
  options.graph === "count" ? count.invoke({}, config) : (options.graph === "wide" ? wide : nested).invoke({}, config);
try {
  print(`result ${JSON.stringify(await running)}`);
} catch (thrown) {
  print(`error ${(thrown as Error).message}`);
}
await saver.close();
