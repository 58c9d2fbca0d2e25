/**
 * Makes every LangGraph.js 1.x release store each superstep before it starts the next, and stop there for a drain.
 *
 * Recent releases do both. In earlier ones, `durability: "sync"` waits for the store only when the graph ends, so a crash
 * would repeat finished nodes. The earliest also have no `RunControl`.
 */
import type { RunControl } from "@langchain/langgraph";
import { wrapMethodOnce } from "../../../../src/util/wrap-method-once.ts";
import { type CompiledLangGraph, findPrototype } from "../compiled-graph-helpers.ts";
import { importLangGraph } from "../lazy-import-langgraph.ts";

export interface SuperstepBoundaries {
  /** The `control` option for LangGraph, if it has one. */
  readonly control?: RunControl & { readonly hasDrained: boolean };
  isDrain(thrown: unknown): boolean;
}

/** Marks a hosted run's checkpointer, for all copies of this package. Its value throws to stop the root graph. */
const boundaryHook = Symbol.for("agentmatic.superstep-boundary");

/** The private parts of LangGraph's `PregelLoop`. */
interface Loop {
  readonly checkpointer?: { readonly [boundaryHook]?: () => void };
  readonly checkpointerPromises: Iterable<Promise<unknown>>;
  readonly config: { readonly configurable?: { readonly checkpoint_ns?: string; readonly checkpoint_map?: object } };
  readonly isNested: boolean;
  skipDoneTasks: boolean;
  putWrites(...args: unknown[]): void;
  /** Checkpoints the finished superstep and prepares the next. Resolves with false if there is none. */
  tick(options: unknown): Promise<boolean>;
}

interface PregelPrototype {
  _runLoop(this: CompiledLangGraph, options: { readonly loop: Loop }): Promise<void>;
}

/** Applies to the graphs and subgraphs that use `checkpointer`. Other invocations in the process do not change. */
export async function enforceBoundaries(
  graph: CompiledLangGraph,
  checkpointer: object,
  draining: () => boolean,
): Promise<SuperstepBoundaries> {
  const { RunControl, isGraphDrained } = await importLangGraph();
  wrapMethodOnce(
    findPrototype<PregelPrototype>(graph, "_runLoop"),
    "_runLoop",
    (runLoop) =>
      function (options) {
        backportBoundaries(options.loop);
        return runLoop.call(this, options);
      },
  );
  const stopIfDraining = () => {
    if (!RunControl && draining()) throw new Drained();
  };
  Object.assign(checkpointer, { [boundaryHook]: stopIfDraining });
  if (!RunControl) return { isDrain: (thrown) => thrown instanceof Drained };
  class WorkerControl extends RunControl {
    hasDrained = false;

    override get drainRequested(): boolean {
      const isRequested = draining() || super.drainRequested;
      this.hasDrained ||= isRequested;
      return isRequested;
    }
  }
  return { control: new WorkerControl(), isDrain: isGraphDrained };
}

class Drained extends Error {}

function backportBoundaries(loop: Loop): void {
  const stopIfDraining = loop.checkpointer?.[boundaryHook];
  if (!stopIfDraining || "_awaitCheckpointerPromises" in loop) return;
  // Early 1.x releases treat every resumed subgraph as a replay, and would run its finished tasks again.
  const { checkpoint_ns: ns = "", checkpoint_map: replayed = {} } = loop.config.configurable ?? {};
  if (loop.isNested && !(ns in replayed)) loop.skipDoneTasks = true;
  const putWrites = loop.putWrites.bind(loop);
  loop.putWrites = (...args) => {
    putWrites(...args);
    // Nothing awaits the write until the superstep ends, so a store error would be an unhandled rejection.
    [...loop.checkpointerPromises].at(-1)?.catch(() => {});
  };
  const tick = loop.tick.bind(loop);
  loop.tick = async (options) => {
    const hasTasks = await tick(options).finally(() => Promise.all(loop.checkpointerPromises));
    // A parent would record a subgraph's drain as the failure of its node.
    if (hasTasks && !loop.isNested) stopIfDraining();
    return hasTasks;
  };
}
