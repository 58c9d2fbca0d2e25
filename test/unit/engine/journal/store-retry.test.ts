import { expect, it } from "vitest";
import { AgentmaticError, type ErrorCode } from "../../../../src/errors.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import type { Commit, WriteResult } from "../../../../src/storage/checkpoint/saver.ts";

/** Applies the first commit but reports it as failed. */
class LostAckSaver extends MemorySaver {
  readonly #code: ErrorCode;
  failuresLeft = 1;

  constructor(code: ErrorCode) {
    super();
    this.#code = code;
  }

  override async commit(commits: readonly Commit[]): Promise<readonly WriteResult[]> {
    const results = await super.commit(commits);
    if (this.failuresLeft-- <= 0) return results;
    return results.map(() => ({ ok: false, error: new AgentmaticError(this.#code, "the store is slow today") }));
  }
}

// P7 (docs/internals/protocol.md): a write that timed out may or may not have been applied.
it.each(["Unavailable", "DeadlineExceeded", "ResourceExhausted"] as const)(
  "retries a commit that returns %s without failing the run",
  async (code) => {
    const checkpointer = new LostAckSaver(code);
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("add", ({ n }) => ({ n: n + 1 }))
      .addEdge(START, "add")
      .compile({ name: "slow", checkpointer });
    expect(await graph.invoke({ n: 1 }, { threadId: "t" })).toEqual({ n: 2 });
    expect(checkpointer.failuresLeft).toBeLessThan(0);
  },
);

it("a saver may return its commit results synchronously", async () => {
  const committed: number[] = [];
  class SynchronousSaver extends MemorySaver {
    override commit(commits: readonly Commit[]): readonly WriteResult[] {
      const results = super.commit(commits);
      if (results instanceof Promise) throw new Error("MemorySaver.commit returned a promise");
      committed.push(...commits.map(({ seq }) => seq));
      return results;
    }
  }
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("add", ({ n }) => ({ n: n + 1 }))
    .addEdge(START, "add")
    .compile({ checkpointer: new SynchronousSaver() });
  expect(await graph.invoke({ n: 1 }, { threadId: "t" })).toEqual({ n: 2 });
  expect(committed).toEqual([1, 2]);
});
