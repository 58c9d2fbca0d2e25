/** An agent with one tool, in process or on workers. */
import { ToolLoopAgent, tool } from "ai";
import { expect, onTestFinished } from "vitest";
import { z } from "zod";
import { MemorySaver } from "../../../../src/mod.ts";
import { type DurableOptions, durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { InProcessCluster } from "../../features/in-process-cluster.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";

export const threadId = "t";
export const prompt = "Refund me";
export const inputSchema = z.object({});
export const script = [[say("One moment."), call("a", "refund")], [say("It is done.")]];
export const failedWith = (code: string) => expect.toSatisfy((error) => [error.code, error.cause?.code].includes(code));

export function createShop(
  execute: (input: object, options: Wire) => unknown,
  settings: Wire = {},
  options: Partial<DurableOptions> = {},
) {
  const model = settings.model ?? mockModel(script);
  const plain = new ToolLoopAgent({ model, tools: { refund: tool({ inputSchema, execute }) }, ...settings });
  const agent: Wire = durable(plain, { name: "shop", checkpointer: new MemorySaver(), ...options });
  return { agent, plain, model };
}

export async function deploy(plain: Wire, workerCount = 2) {
  const cluster = await InProcessCluster.start([durable(plain, { name: "shop" }).graph.plan], {
    workers: workerCount,
    perWorker: Array.from({ length: workerCount }, (_, index) => ({ config: { index } })),
  });
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const binding = { checkpointer: cluster.saver, cluster: { runner: () => cluster.coordinator } };
  return { cluster, agent: durable(plain, { name: "shop", ...binding }) as Wire };
}
