import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { compressed, encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { copyThread, exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";

const mebibyte = 1024 * 1024;
const list = () => Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });

/** Builds a graph that appends 1 MiB per step, and writes 12 MiB once to each channel in `names`. */
function growingGraph(checkpointer: Saver, steps: number, names: readonly string[] = []) {
  const single = Object.fromEntries(names.map((name) => [name, Annotation<string>()]));
  return new StateGraph({ ...single, log: list(), n: Annotation<number>() })
    .addNode("add", ({ n }) => {
      const name = names[n];
      return { n: n + 1, log: [`${n}${"x".repeat(mebibyte)}`], ...(name ? { [name]: "y".repeat(12 * mebibyte) } : {}) };
    })
    .addEdge(START, "add")
    .addConditionalEdges("add", ({ n }) => (n < steps ? "add" : END), ["add", END])
    .compile({ checkpointer, maxSteps: 100 });
}

async function stateOf(saver: Saver, threadId: string): Promise<unknown> {
  return (await growingGraph(saver, 0).getState({ threadId }))?.values;
}

describe("a list larger than the value size limit", { timeout: 60_000 }, () => {
  test("can be pruned, exported and imported, then extended, pruned and copied again", async () => {
    const saver = new MemorySaver();
    await growingGraph(saver, 24).invoke({ n: 0 }, { threadId: "t" });
    const original = await stateOf(saver, "t");
    await saver.prune({ threadId: "t" });
    const lines: string[] = [];
    for await (const line of exportThread(saver, "t")) lines.push(line);
    const to = new MemorySaver();
    expect((await importThread(to, lines, { runId: "import" })).checkpoints).toBe(1);
    expect((await importThread(to, lines, { runId: "import" })).checkpoints).toBe(1);
    expect(await stateOf(to, "t")).toEqual(original);
    const graph = growingGraph(to, 0);
    expect((await to.list({ threadId: "t", limit: 100 })).length).toBe(1);
    const { log } = await graph.invoke({ n: 24 }, { threadId: "t" });
    expect(log.length).toBe(25);
    await to.prune({ threadId: "t" });
    const remaining = await to.commits({ threadId: "t", afterSeq: 0, limit: 100 });
    expect(remaining.filter(({ hollow }) => !hollow).length).toBe(1);
    await copyThread(to, "t", { threadId: "again" });
    expect(await stateOf(to, "again")).toEqual(await stateOf(to, "t"));
  });

  test("is copied to SQLite along with values that together exceed the commit size limit", async () => {
    const names = ["a", "b", "c", "d", "e", "f"];
    const saver = new MemorySaver();
    const graph = growingGraph(saver, 8, names);
    await graph.invoke({ n: 0 }, { threadId: "t" });
    await saver.prune({ threadId: "t", keepLast: 2 });
    await copyThread(saver, "t", { threadId: "copy" });
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-transfer-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const keys = new KeyRing([{ id: "k", key: crypto.getRandomValues(new Uint8Array(32)) }]);
    const to = compressed(encrypted(new SqliteSaver({ path: join(folder, "store.db") }), { keys }));
    await to.setup();
    await copyThread(saver, "t", { to });
    const { values } = (await graph.getState({ threadId: "t" }))!;
    expect((await graph.getState({ threadId: "copy" }))?.values).toEqual(values);
    expect((await growingGraph(to, 8, names).getState({ threadId: "t" }))?.values).toEqual(values);
    await to.close();
  });
});
