/** What `chatHandler` accepts as an agent, and as the options of its runs. */

import { invalid } from "../../errors.ts";
import type { CompiledGraph } from "../state-graph/compiled-graph.ts";
import type { InvokeConfig } from "../state-graph/config/invoke-config.ts";

type ChatGraph = Pick<CompiledGraph, "plan" | "openThread"> | RemoteChatGraph;

/** A graph behind a URL. */
export interface RemoteChatGraph {
  /** Has its server answer a chat request. Only `chatHandler` calls this. */
  forwardChat(
    forwarded: { readonly call: object; readonly config: object; readonly settings: object },
    request: Request,
    onError: ((error: unknown) => unknown) | undefined,
  ): Promise<Response>;
}

/** An `Agent`, or a compiled graph whose `messages` channel holds AI SDK messages, such as a supervisor. */
export type ChatAgent = ChatGraph | { readonly graph: ChatGraph };

/** The thread of a chat, and the options of its runs. */
export interface ChatConfig extends Pick<InvokeConfig, Exclude<keyof typeof configNames, "staff">> {
  /** Lets the request see and answer staff approvals. Its answers keep the options and context of the customer's run. */
  staff?: boolean;
}

export const configNames = {
  threadId: true,
  caller: true,
  user: true,
  tenant: true,
  memoryScope: true,
  correlationId: true,
  trace: true,
  residency: true,
  context: true,
  key: true,
  priority: true,
  budget: true,
  chainLimits: true,
  maxSteps: true,
  timeout: true,
  metadata: true,
  staff: true,
} as const;

export function remoteGraphOf(agent: ChatAgent): RemoteChatGraph | undefined {
  const graph = unwrapGraph(agent);
  return typeof graph?.forwardChat === "function" ? (graph as RemoteChatGraph) : undefined;
}

function unwrapGraph(agent: ChatAgent | undefined): Partial<CompiledGraph & RemoteChatGraph> | undefined {
  return ((agent as { readonly graph?: ChatGraph } | undefined)?.graph ?? agent) as Partial<CompiledGraph> | undefined;
}

export function graphOf(agent: ChatAgent): CompiledGraph {
  const graph = unwrapGraph(agent);
  if (typeof graph?.openThread === "function" && graph.plan?.channels.has("messages")) return graph as CompiledGraph;
  throw invalid("agent", "must be an Agent, or a compiled graph with a messages channel");
}
