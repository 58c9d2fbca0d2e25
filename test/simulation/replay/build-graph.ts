/** Compiles a program into a graph for one simulated process, using only the public API. */
import {
  Annotation,
  durableSleep,
  entrypoint,
  getConfig,
  interrupt,
  type NodeRunContext,
  START,
  StateGraph,
  task,
  waitForSignal,
} from "../../../src/mod.ts";
import { type Call, type Host, rootScope, runBlock, type Scope } from "./interpreter.ts";
import type { Monitor } from "./monitor.ts";
import { isTransient, transientError } from "./planned-errors.ts";
import { allSteps, hasId, type Pause, type Program, retriesNode, sleepMs, usesFreeFunction } from "./program.ts";
import { never, type SimulatedProcess, type World } from "./world.ts";

/** The part of a compiled graph or entrypoint that the driver uses. */
export interface RootGraph {
  invoke(input: unknown, config: { threadId: string; runId: string }): Promise<unknown>;
  signal(threadId: string, name: string, payload: unknown, options: { idempotencyKey: string }): Promise<unknown>;
  startTimers(): Promise<unknown>;
}

const retryPolicy = { maxAttempts: 50, initialInterval: 1, backoffFactor: 1, logWarning: false, retryOn: isTransient };

/** The graph's output is `{ output }`. */
export function buildGraph(program: Program, process: SimulatedProcess, world: World, monitor: Monitor): RootGraph {
  const replay: object = program.isStrict ? { replay: "strict" } : {};
  const childSteps = allSteps(program.body).filter((step) => step.kind === "child");
  const children = new Map(
    childSteps.map(({ site, body }) => [
      site,
      entrypoint({ name: `child-${site}`, ...replay }, (scope: Scope, ctx) => runBlock(body, scope, createHost(ctx))),
    ]),
  );

  /** Returns the trailing options argument of a call. */
  const idOption = ({ id, step }: Call) => (hasId(program, step) ? [{ id }] : []) as unknown as [];
  /** Code of a dead process may still run until its next store call, but it has no effects. */
  const liveMonitor = () => (process.isDead ? undefined : monitor);

  /** Tasks keep using the host of their node, and with it the outer `ctx`. */
  function createHost(ctx: NodeRunContext): Host {
    const isFree = ({ step }: { step: Pick<Pause, "site"> }) => usesFreeFunction(program, step);
    const contextFor = (call: { step: Pick<Pause, "site"> }) => (isFree(call) ? (getConfig() as NodeRunContext) : ctx);
    return {
      task(call, args, run) {
        const { name, retriedBy } = call.step;
        const options = { name, ...(retriedBy === "task" && { retryPolicy }) };
        const perform = (..._args: string[]) => {
          liveMonitor()?.onTaskStarted(call, program.style === "ctx" ? undefined : getConfig().idempotencyKey);
          return run();
        };
        if (isFree(call)) return task({ ...options, ...(program.hasIds && { id: () => call.id }) }, perform)(...args);
        return ctx.task({ ...options, ...(program.hasIds && { id: call.id }) }, perform, ...args);
      },
      subgraph(call, input, run) {
        const subgraph = entrypoint({ name: "subgraph", ...replay }, (_: string, inner) => run(createHost(inner)));
        return contextFor(call).invoke(subgraph, input, ...idOption(call));
      },
      child: (call, scope) => contextFor(call).runChild(children.get(call.step.site)!, scope, ...idOption(call)),
      question: (call) => (isFree(call) ? interrupt : ctx.interrupt)(call.id, ...idOption(call)),
      signal: (call, name) => (isFree(call) ? waitForSignal : ctx.waitForSignal)(name, ...idOption(call)),
      sleep(call) {
        liveMonitor()?.onSleepStarted(call, world.nowMs);
        return (isFree(call) ? durableSleep : ctx.sleep)(sleepMs(call.step), ...idOption(call));
      },
      io: () => (process.isDead ? never() : world.io()),
      finishTask({ id, step }) {
        if (!step.retriedBy || world.failedOnce.has(id)) return;
        world.failedOnce.add(id);
        throw transientError();
      },
      onResult: (call, value) => liveMonitor()?.onResult(call, value, world.nowMs),
      onCaught: (call, error) => liveMonitor()?.onCaught(call, error),
    };
  }

  const isRetried = retriesNode(program.body);
  const main = async (_input: unknown, ctx: NodeRunContext) => ({
    output: await runBlock(program.body, rootScope(isRetried), createHost(ctx)),
  });
  const policies = isRetried ? { retryPolicy } : {};
  const options = { name: "main", checkpointer: process.saver, ports: process.ports, ...replay };
  if (program.root === "entrypoint") return entrypoint({ ...options, ...policies }, main);
  const builder = new StateGraph({ output: Annotation<unknown> });
  return builder.addNode("node", main, policies).addEdge(START, "node").compile(options) as RootGraph;
}
