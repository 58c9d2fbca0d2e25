import { lazyImport } from "../../../util/lazy-import.ts";
import type { CallTarget } from "./caller/call-agent.ts";
import type { Fields } from "./fields.ts";

const loadCaller = lazyImport(() => import("./caller/call-agent.ts"));

export function createDurableAgent(name: string, id: string | undefined, target: CallTarget): unknown {
  const call = (mode: "generate" | "stream") => async (parameters: Fields) =>
    await (await loadCaller()).callAgent(target, mode, parameters);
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
