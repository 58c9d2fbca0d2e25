/** Stops at a durable wait on a graph that has only a checkpointer, where `onWait: "return"` needs an app. */
import type { CompiledGraph } from "../../../src/sdk/state-graph/compiled-graph.ts";
import type { InvokeConfig } from "../../../src/sdk/state-graph/config/invoke-config.ts";
import { decodeRunResult } from "../../../src/sdk/state-graph/results/invoke-result.ts";
import type { WaitingRunResumer } from "../../../src/sdk/state-graph/waiting-run-resumer.ts";

/** A compiled graph or a workflow. For an agent, pass `agent.graph`. */
interface Startable<Result> {
  invoke(input: never, config: never): Promise<Result>;
  openThread: CompiledGraph["openThread"];
}

/** Like `invoke`, but also resolves at a sleep or a signal wait. The graph goes on following that wait, until `abandonWaits`. */
export async function untilPause<Result>(
  graph: Startable<Result>,
  input: unknown,
  config: InvokeConfig & { readonly context?: unknown },
): Promise<Result> {
  const compiled = graph as unknown as CompiledGraph;
  const { end } = await compiled.start(input as never, config as never, []);
  return decodeRunResult(compiled.plan, await end) as Result;
}

/** Makes the graph follow no more waits without a reader, as if its process had died. Its calls keep working. */
export async function abandonWaits(graph: Startable<unknown>): Promise<void> {
  ((await graph.openThread("any")).waits as WaitingRunResumer).close();
}
