import { type ChannelSpec, CompiledGraph, type Saver } from "../../../../src/mod.ts";
import type { Runner } from "../../../../src/run/runner-interface.ts";

/** Returns a copy of the graph whose runs go to the cluster through `runner`. */
export function bindGraph<S extends ChannelSpec>(
  graph: CompiledGraph<S>,
  runner: Runner,
  saver: Saver,
): CompiledGraph<S> {
  return new CompiledGraph<S>(graph.plan, { checkpointer: saver, cluster: { runner: () => runner } });
}
