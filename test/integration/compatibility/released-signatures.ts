/**
 * Code that compiles against release 0.1.0, and that stricter or more generic types could break. It never runs: the type
 * check is the test. Add to it, but do not adapt it to a change.
 */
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
  entrypoint,
  type MessageChunk,
  type NodeContext,
  type Opener,
  START,
  StateGraph,
  type StreamMode,
  type Tool,
  type ToolContext,
  tool,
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
