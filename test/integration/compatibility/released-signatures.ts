/**
 * Code that compiles against a release, from 0.1.0 on, and that stricter or more generic types could break. It never runs: the type
 * check is the test. Add to it, but do not adapt it to a change.
 */
import { vi } from "vitest";
import { z } from "zod";
import type { overFetch } from "../../../adapters/edge/mod.ts";
import type { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import type { RedisSaver } from "../../../adapters/redis/mod.ts";
import type { UpstashSaver } from "../../../adapters/redis/upstash.ts";
import {
  type Agent,
  Annotation,
  type Approval,
  type CompiledGraph,
  END,
  type Entrypoint,
  type EntrypointGraph,
  type EntrypointOptions,
  entrypoint,
  type MessageChunk,
  type NodeContext,
  type NodeRunContext,
  type Opener,
  type ProgressContext,
  START,
  StateGraph,
  type StreamMode,
  type SubmittedRun,
  type Tool,
  type ToolContext,
  tool,
  type Workflow,
  type WorkflowOptions,
  workflow,
} from "../../../src/mod.ts";

const channels = { count: Annotation<number>() };
const State = Annotation.Root(channels);
const increment: typeof State.Node = ({ count }, ctx: NodeContext) => ({ count: count + ctx.step });

export function buildIncrementally(names: string[]): CompiledGraph<typeof channels> {
  let builder = new StateGraph(channels).addNode("first", increment);
  builder.addNode("unchained", increment);
  builder.addEdge("first", "unchained").addEdge(START, "later").addNode("later", increment);
  for (const name of names) builder = builder.addNode(name, increment).addEdge(name, END);
  builder = new StateGraph(channels).addNode("other", increment);
  builder = new StateGraph(channels);
  return builder.addNode<{ item: string }>("sent", ({ item }) => ({ count: item.length })).compile();
}

export function chooseBuilder(isFast: boolean): CompiledGraph<typeof channels> {
  const base = new StateGraph(channels);
  const builder = isFast ? base.addNode("fast", increment) : base.addNode("slow", increment);
  return builder.addNode("last", increment).addEdge("last", END).compile();
}

export class Pipeline extends StateGraph<typeof channels> {
  addStage(name: string): this {
    return this.addNode(name, increment).addEdge(START, name);
  }
}

export function addLogging<Builder extends StateGraph<typeof channels>>(builder: Builder): Builder {
  return builder.addNode("log", increment).addSequence({ flush: increment }).addEdge("log", "flush");
}

export async function* castChunks(agent: Agent, streamMode: StreamMode | StreamMode[], subgraphs: boolean) {
  const graph = buildIncrementally([]);
  for await (const chunk of graph.stream({}, { streamMode, subgraphs })) yield chunk as [string, unknown];
  for await (const chunk of graph.stream({}, { streamMode: "values" })) yield chunk as { count: number };
  for await (const chunk of graph.stream({}, { streamMode: "updates" })) yield chunk as { first: { count: number } };
  for await (const chunk of graph.stream({}, { streamMode: "custom" })) yield chunk as string;
  for await (const chunk of graph.stream({}, { streamMode: ["values", "custom"] })) yield chunk as [string, object];
  for await (const chunk of graph.stream({}, { subgraphs: true })) yield chunk as [string[], unknown];
  for await (const chunk of agent.stream("", { streamMode: "messages" }))
    yield chunk as [MessageChunk, { node: string }];
  for await (const chunk of agent.stream("", { streamMode: "messages" })) yield chunk as [{ delta?: string }];
}

export function chunkText(chunk: MessageChunk): string {
  return chunk.type === "tool-input-start" ? chunk.toolName : chunk.delta;
}

export const greet = entrypoint({ name: "greet" }, (name: string, ctx: NodeContext) => ctx.interrupt<string>(name));

const approval: Approval<{ amount: number }> = ({ amount }, ctx) => amount > 100 && ctx.threadId !== "";
const refund: Tool = tool({
  name: "refund",
  description: "Refunds an amount",
  input: z.object({ amount: z.number() }),
  approval,
  execute: (_input, ctx: ToolContext) => ctx.idempotencyKey,
});

export const callSpan: NodeContext["callSpan"] = () => ({
  set() {},
  tell() {},
  fail() {},
  end() {},
  around: (body) => body(),
});

export type LivenessHook = ReturnType<ReturnType<typeof overFetch>["dial"]>["pulse"];

export function readOpener(saver: PostgresSaver | RedisSaver | UpstashSaver): Opener | undefined {
  return saver.opener?.saver === saver ? saver.opener : undefined;
}

export function callWithMocks(): void {
  const node = { step: 1, threadId: "thread" } as NodeContext;
  increment({ count: 0 }, node);

  const { runId, threadId, correlationId, idempotencyKey, config, context, deadlineMs, residency } = node;
  const { signal, ports, interrupt, stream, heartbeat, task, checkRegion, invoke } = node;
  refund.execute({ amount: 1 } as never, {
    ...{ runId, threadId, correlationId, idempotencyKey, config, context, deadlineMs, residency },
    ...{ signal, ports, interrupt, stream, heartbeat, task, checkRegion, invoke, toolCallId: "call" },
  });
}

// The programs below compile against release 0.5.0.

type Order = { readonly id: string };
type WorkflowCtx = NodeRunContext & ProgressContext;
const total = async (order: Order, ctx: WorkflowCtx) => ctx.task("total", () => order.id.length);
const orders = workflow("orders", total);

export const explicit: Workflow<Order, number>[] = [
  orders,
  workflow<Order, number>("explicit", (order, ctx) => ctx.task("total", () => order.id.length)),
  workflow<Order, number>({ name: "options", residency: "eu" }, total),
  workflow("narrow", (order: Order, ctx: NodeContext) => ctx.interrupt<number>(order)),
  workflow("final", (_: Order) => entrypoint.final({ value: 1, save: "saved" })),
  entrypoint<Order, number>({ name: "named", replay: "named" }, total),
  entrypoint("positional", total),
];

export const inferredFromAnnotation: Workflow<Order, string> = workflow("inferred", (order) => order.id);
export const asGraph: EntrypointGraph<Order, number> = orders;
export const asFactory: (name: string, run: typeof total) => Workflow<Order, number> = workflow;

export function define<Input, Output extends string>(
  options: WorkflowOptions,
  run: (input: Input, ctx: WorkflowCtx) => Promise<Output>,
) {
  return workflow(options, async (input: Input, ctx) => ({ output: await run(input, ctx) }));
}

export function defineGeneric<Input>(options: EntrypointOptions, isNamed: boolean): Workflow<Input, Input[]> {
  return (isNamed ? workflow : entrypoint)(options, (input: Input) => [input]);
}

export const wrapped: typeof workflow = (nameOrOptions, run) => workflow(nameOrOptions, run);
export const wrappedEntrypoint: Entrypoint = Object.assign(entrypoint.bind(undefined), { final: entrypoint.final });

type DerivedCtx = Parameters<Parameters<typeof workflow>[1]>[1];
const report = (ctx: DerivedCtx) => ctx.progress(1);
export const derived = workflow("derived", (_: Order, ctx) => report(ctx));

type InputOf<Definition> = Definition extends Workflow<infer Input, infer _Output> ? Input : never;
type OutputOf<Definition> = Definition extends Workflow<infer _Input, infer Output> ? Output : never;
export const readTypes = (input: InputOf<typeof orders>, output: OutputOf<typeof orders>): number =>
  input.id.length + output;

export async function submitAndWait<Input, Output>(job: Workflow<Input, Output>, input: Input): Promise<Output> {
  return (await job.submit(input)).result();
}

export async function useHandles(agent: Agent, name: "orders" | "derived" | "graph" | "agent"): Promise<unknown[]> {
  const graphs = { orders, derived, graph: buildIncrementally([]), agent };
  const run: SubmittedRun<number, { done: number }> = await orders.submit({ id: "7" });
  const output: number = await submitAndWait(orders, { id: "7" });
  return [run, output, (await orders.run<string>("id").get()).progress?.length, graphs[name].run("id").cancel()];
}

function mockRun<Output, Progress>(output: Output): SubmittedRun<Output, Progress> {
  return {
    id: "run",
    get: async () => ({ status: "succeeded", interrupts: [], output }),
    result: async () => output,
    async *watch() {},
    async answer() {},
    signal: async () => ({ duplicate: false }),
    async cancel() {},
  };
}

export const mockWorkflow: Workflow<Order, number> = {
  ...orders,
  submit: async () => mockRun(1),
  run: () => mockRun(1),
};
export const mockGraph: Pick<CompiledGraph<typeof channels>, "submit" | "run"> = {
  submit: async () => mockRun({ count: 1 }),
  run: () => mockRun({ count: 1 }),
};

export function spyOnSubmit(job: Workflow<Order, number>): void {
  vi.spyOn(job, "submit").mockResolvedValue({ id: "run" } as SubmittedRun<number>);
  vi.spyOn(buildIncrementally([]), "submit").mockResolvedValue(mockRun({ count: 1 }));
}

export function callWorkflowWithMock(node: NodeRunContext): Promise<number> {
  return total({ id: "7" }, { ...node, progress() {} });
}
