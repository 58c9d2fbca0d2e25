import { Annotation, END, START, StateGraph } from "../../../src/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { freshId } from "../../../src/testing/conformance/fixtures.ts";

export const commitsOf = (store: Saver, threadId: string) => store.commits({ threadId, afterSeq: 0, limit: 100 });

/** Builds a two-node graph. `seen` records the notes that each execution of the first node received. */
export async function createNotesGraph(
  checkpointer: Saver,
  during: (runId: string) => Promise<unknown> = async () => {},
) {
  const seen: string[][] = [];
  const reducer = (a: string[], b: string[]) => [...a, ...b];
  const graph = new StateGraph({ notes: Annotation<string[]>({ reducer, default: () => [] }) })
    .addNode("a", async (state, ctx) => {
      seen.push(state.notes);
      await during(ctx.runId);
      return { notes: ["a"] };
    })
    .addNode("b", () => ({ notes: ["b"] }))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .addEdge("b", END)
    .compile({ checkpointer });
  // Warms up: the first run reads the store's identity and prepares the statements.
  for (const threadId of ["warm", "warmer"]) await graph.invoke({ notes: [] }, { threadId: freshId(threadId) });
  seen.length = 0;
  return { graph, seen };
}
