/** Resumes subgraphs on threads from before the stored format recorded subgraph calls and failure counts. */
import { expect, it } from "vitest";
import { Annotation, Command, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Commit, Saver, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { thread } from "./helpers.ts";

expectWarnings("restarted a subgraph");

const newBuilder = () => new StateGraph({ answer: Annotation<string>() });

/** Builds one graph twice on the same store, with the legacy and the current format. Its node fails on demand. */
function setUp() {
  const store = new MemoryStore();
  const failuresLeft = { outages: 0, faults: 0 };
  let charged = 0;
  const charge = newBuilder()
    .addNode("charge", () => ({ answer: `charge ${++charged}` }))
    .addEdge(START, "charge")
    .compile({ name: "charge" });
  const compileWith = (checkpointer: Saver) =>
    newBuilder()
      .addNode("order", async (_state, ctx) => {
        if (failuresLeft.outages-- > 0) throw new Error("outage");
        const end = (await ctx.invoke(charge, {})) as { answer: string };
        ctx.interrupt("send it?");
        if (failuresLeft.faults-- > 0) throw new Error("fault");
        return end;
      })
      .addEdge(START, "order")
      .compile({ checkpointer, name: "shop" });
  return {
    failuresLeft,
    legacy: compileWith(legacyFormatSaver(new MemorySaver({ store }))),
    current: compileWith(new MemorySaver({ store })),
  };
}

it.each([0, 1])("does not rerun a subgraph that finished after %i earlier failures", async (outages) => {
  const { failuresLeft, legacy, current } = setUp();
  failuresLeft.outages = outages;
  if (outages > 0) await expect(legacy.invoke({}, thread)).rejects.toThrow("outage");
  await legacy.invoke(outages > 0 ? null : {}, thread);
  expect((await current.invoke(new Command({ resume: "yes" }), thread)).answer).toBe("charge 1");
});

it("reruns a finished subgraph if its node keeps failing", async () => {
  const { failuresLeft, legacy, current } = setUp();
  await legacy.invoke({}, thread);
  failuresLeft.faults = 2;
  await expect(current.invoke(new Command({ resume: "yes" }), thread)).rejects.toThrow("fault");
  await expect(current.invoke(null, thread)).rejects.toThrow("fault");
  expect((await current.invoke(null, thread)).answer).toBe("charge 2");
});

/** Strips subgraph call records and failure counts from commits. */
function legacyFormatSaver(saver: Saver): Saver {
  const isLegacyWrite = ({ taskId }: TaskWrites) => !taskId.endsWith("~tries");
  const stripCommit = (commit: Commit): Commit => {
    const { checkpoint, writes } = commit;
    const body = checkpoint && new TextDecoder().decode(checkpoint.body).replace(/,"call":\[[^\]]*\]/, "");
    return {
      ...commit,
      ...(checkpoint ? { checkpoint: { ...checkpoint, body: new TextEncoder().encode(body) } } : {}),
      ...(writes ? { writes: writes.filter(isLegacyWrite) } : {}),
    };
  };
  return new Proxy(saver, {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      if (key !== "commit") return value.bind(target);
      return (commits: readonly Commit[]) => target.commit(commits.map(stripCommit));
    },
  });
}
