import type { AppBinding } from "../../state-graph/binding-types.ts";
import type { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import { callAgent } from "./caller/call-agent.ts";
import type { CallTarget } from "./caller/call-target.ts";
import type { Fields } from "./fields.ts";

export function createDurableAgent(name: string, id: string | undefined, target: CallTarget): object {
  const call = (mode: "generate" | "stream") => async (parameters: Fields) => await callAgent(target, mode, parameters);
  const { graph, settings } = target;
  return {
    version: "agent-v1",
    name,
    id,
    tools: settings?.tools,
    graph,
    generate: call("generate"),
    stream: call("stream"),
  };
}

/** Like `createDurableAgent`, for an agent whose code is in this process, so that an app can list it. */
export function defineDurableAgent(
  name: string,
  id: string | undefined,
  target: CallTarget & { readonly graph: CompiledGraph },
): unknown {
  const bindToApp = (binding: AppBinding) => {
    const location = binding.isInProcess ? "local" : "remote";
    return defineDurableAgent(name, id, { ...target, graph: target.graph.bindToApp(binding), location });
  };
  return { ...createDurableAgent(name, id, target), bindToApp };
}
