/** What body.test.ts runs in an app, and on separate workers. */
import type { AgentmaticError } from "../../../../src/mod.ts";
import type { Target } from "./body-graphs.ts";

export type Invoke = (
  graph: "values" | "requests" | "logs" | "races",
  input: object,
  threadId: string,
) => Promise<unknown>;

/** Returns the output of each run, or the reason of its error. */
export async function runBodyChecks(invoke: Invoke, { url, echoPort }: Target): Promise<Record<string, unknown>> {
  const outcomes: Record<string, unknown> = {};
  for (const name of ["values", "logs", "races", "fetch", "http", "socket"]) {
    const graph = name === "values" || name === "logs" || name === "races" ? name : "requests";
    const explain = ({ details, message }: AgentmaticError) => details?.reason ?? message;
    outcomes[name] = await invoke(graph, { url, echoPort, client: name }, name).catch(explain);
  }
  return outcomes;
}
