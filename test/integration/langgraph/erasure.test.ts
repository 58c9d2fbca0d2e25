/** Erasing a tenant or caller also erases their LangGraph threads. */
import { Annotation, DeltaChannel, END, START, StateGraph } from "@langchain/langgraph";
import { InMemoryCache } from "@langchain/langgraph-checkpoint";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { type ErasureSubject, erase, RunExpiry, ThreadExpiry } from "../../../src/storage/savers.ts";
import { portsAt, seedRun } from "../../support/data-api.ts";

const builder = new StateGraph(Annotation.Root({ text: Annotation<string> }))
  .addNode("shout", ({ text }) => ({ text: text.toUpperCase() }))
  .addEdge(START, "shout")
  .addEdge("shout", END);

it.each<[string, string, ErasureSubject]>([
  ["a tenant", "", { tenant: "acme" }],
  ["a tenant, in a zone", "eu", { tenant: "acme" }],
  ["a caller", "", { caller: "mia" }],
])("erases the hosted threads of %s %s", async (_, zone, subject) => {
  const saver = new MemorySaver({ store: new MemoryStore(), zone });
  const inZone = (id: string) => (zone ? `${zone}::${id}` : id);
  const graph = fromLangGraph(builder.compile(), { name: "shout", checkpointer: saver });
  for (const [tenant, caller] of [
    ["acme", "mia"],
    ["acme2", "bob"],
  ]) {
    await graph.invoke(
      { text: "hi" },
      { threadId: inZone(`${tenant}/t`), runId: inZone(`${tenant}/r`), caller: caller! },
    );
  }
  const others = [inZone("acme2/t"), inZone("lg/acme2/t")];
  expect(await saver.threads({ limit: 10 })).toEqual(expect.arrayContaining([inZone("lg/acme/t"), ...others]));
  expect(await erase(saver, subject)).toMatchObject({ threads: 2, runs: 2 });
  expect((await saver.threads({ limit: 10 })).toSorted()).toEqual(others.toSorted());
});

it("erases a tenant's threads written directly through AgentmaticSaver", async () => {
  const saver = new MemorySaver({ store: new MemoryStore() });
  const checkpointer = new AgentmaticSaver(saver, { releaseAfterMs: 1 });
  const graph = builder.compile({ checkpointer });
  await graph.invoke({ text: "hi" }, { configurable: { thread_id: "acme/t" } });
  expect(await erase(saver, { tenant: "acme" }, { cancel: true })).toMatchObject({ threads: 1 });
  expect(await saver.threads({ limit: 10 })).toEqual([]);
});

it.each([
  ["deletes hosted history", 1, Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] })],
  ["keeps the history of a DeltaChannel", 3, new DeltaChannel((a: string[], b: string[][]) => [...a, ...b.flat()])],
])("run expiry %s", async (_, runsInHistory, log) => {
  const saver = new MemorySaver();
  const idle = new StateGraph(Annotation.Root({ log })).addNode("idle", () => ({})).addEdge(START, "idle");
  const graph = fromLangGraph(idle.compile(), { name: "log", checkpointer: saver });
  for (const text of ["a", "b", "c"]) await graph.invoke({ log: [text] }, { threadId: "t" });

  const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() + 60_000 } };
  expect(await new RunExpiry(saver, { ttlMs: 1_000, ports }).sweep()).toBe(2);

  const history = await saver.list({ threadId: "lg/t", limit: 100 });
  expect(new Set(history.map(({ checkpoint }) => checkpoint.runId)).size).toBe(runsInHistory);
  expect(await graph.invoke({ log: ["d"] }, { threadId: "t" })).toEqual({ log: ["a", "b", "c", "d"] });
});

it("clears a hosted graph's node cache", async () => {
  const saver = new MemorySaver();
  let calls = 0;
  const cached = new StateGraph(Annotation.Root({ text: Annotation<string> }))
    .addNode("count", () => ({ text: `call ${++calls}` }), { cachePolicy: true })
    .addEdge(START, "count")
    .compile({ cache: new InMemoryCache() });
  const graph = fromLangGraph(cached, { name: "cached", checkpointer: saver });
  const run = (threadId: string) => graph.invoke({ text: "hi" }, { threadId, user: "mia" });
  await run("first");
  expect(await run("second")).toEqual({ text: "call 1" });
  await erase(saver, { user: "mia" });
  expect(await run("third")).toEqual({ text: "call 2" });
});

it.each([
  ["stay after a run that was cancelled before its first step", true, ["lg/t", "t"]],
  ["go if the cutoff falls between their last writes", false, []],
])("a hosted thread and its companion both %s", async (_, hasCancelledRun, remaining) => {
  const saver = new MemorySaver();
  const commit = saver.commit.bind(saver);
  const copiedAtMs = Date.now() + 3_600_000;
  saver.commit = (batch) =>
    commit(
      batch.map((entry) =>
        entry.fence.threadId === "t" && entry.checkpoint
          ? { ...entry, checkpoint: { ...entry.checkpoint, atMs: copiedAtMs } }
          : entry,
      ),
    );
  await fromLangGraph(builder.compile(), { name: "shout", checkpointer: saver }).invoke(
    { text: "hi" },
    { threadId: "t" },
  );
  if (hasCancelledRun) await seedRun(saver, { runId: "late", threadId: "t", atMs: copiedAtMs, status: "cancelled" });
  await new ThreadExpiry(saver, { ttlMs: 1_000, ports: portsAt(() => copiedAtMs + 1_000) }).sweep();
  expect(await saver.threads({ limit: 10 })).toEqual(remaining);
});
