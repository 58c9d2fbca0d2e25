/** Crashes a run before and after every store write, and resumes it in another process. */
import { expect, test } from "vitest";
import { Annotation, Send, START, StateGraph } from "../../../../src/mod.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
const executions = new Map<string, number>();

function recordExecution<T>(taskId: string, update: T): T {
  executions.set(taskId, (executions.get(taskId) ?? 0) + 1);
  return update;
}

const graph = new StateGraph({ log: list(), items: Annotation<string[]>(), total: Annotation<number>() })
  .addNode("split", (_s, ctx) => recordExecution(ctx.taskId, { items: ["x", "y", "z"], log: ["split"] }))
  .addNode("left", async (_s, ctx) => recordExecution(ctx.taskId, { log: ["left"] }))
  .addNode("right", async (_s, ctx) => {
    await Promise.resolve();
    return recordExecution(ctx.taskId, { log: ["right"] });
  })
  .addNode<string>("work", async (item, ctx) => {
    for (let i = 0; i < item.charCodeAt(0) - 119; i++) await new Promise((resolve) => setImmediate(resolve));
    return recordExecution(ctx.taskId, { log: [item] });
  })
  .addNode("join", (s, ctx) => recordExecution(ctx.taskId, { total: s.log.length }))
  .addEdge(START, "split")
  .addEdge("split", "left")
  .addEdge("split", "right")
  .addConditionalEdges("left", (s) => s.items.map((item) => new Send("work", item)), ["work"])
  .addEdge(["left", "right"], "join")
  .compile({ name: "crash" });

test("produces the same state and checkpoints after a crash at any write, without rerunning stored tasks", async () => {
  const maxExecutions: number[] = [];
  const report = await checkCrashes({
    graph,
    input: { log: ["in"] },
    reset: () => executions.clear(),
    effects: () => {
      // Only tasks of the superstep that crashed may have run twice.
      const twice = [...executions].filter(([, count]) => count > 1);
      maxExecutions.push(Math.max(...executions.values()));
      return {
        tasks: [...executions.keys()].sort(),
        supersteps: new Set(twice.map(([id]) => id.split("|")[0])).size <= 1,
      };
    },
  });
  expect(report.values).toMatchObject({ log: ["in", "split", "left", "right", "x", "y", "z"], total: 4 });
  expect(report).toMatchObject({ status: "succeeded", checkpoints: 4, tasks: 7 });
  expect(report.cuts).toBeGreaterThanOrEqual(8);
  expect(Math.max(...maxExecutions)).toBe(2);
});

test.each([
  ["system", {}],
  ["virtual", { ports: () => virtualPorts() }],
])("starts each crash scenario with closed circuit breakers on %s ports", async (name, ports) => {
  const graph = new StateGraph({ why: Annotation<string>() })
    .addNode("call", (): Promise<never> => Promise.reject(new Error("down")), {
      circuitBreaker: { service: `crashes on ${name} ports`, failures: 3 },
      errorHandler: (_state, { error }) => ({ why: error.message }),
    })
    .addEdge(START, "call")
    .compile();
  const report = await checkCrashes({ graph, input: {}, ...ports });
  expect(report.values).toEqual({ why: expect.stringContaining("down") });
});
