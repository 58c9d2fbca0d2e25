import { expect, test } from "vitest";
import { Annotation, type CachePolicy, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";

/** Returns a function that runs a cached node, and resolves with the ID of the thread that computed its result. */
function createCachedGraph(cachePolicy: CachePolicy) {
  const graph = new StateGraph({ origin: Annotation<string>() })
    .addNode("lookUp", (_, { threadId }) => ({ origin: threadId }), { cachePolicy, input: [] })
    .addEdge(START, "lookUp")
    .compile({ checkpointer: new MemorySaver() });
  return async (threadId: string, caller: string) => (await graph.invoke({}, { threadId, caller })).origin;
}

test.each([{}, { keyFunc: () => "key" }])("shares cached results only within a tenant: %o", async (policy) => {
  const run = createCachedGraph(policy);
  expect(await run("acme/1", "acme")).toBe("acme/1");
  expect(await run("globex/1", "globex")).toBe("globex/1");
  expect(await run("plain", "operator")).toBe("plain");
  expect(await run("acme/2", "acme")).toBe("acme/1");
  expect(await run("acme/2", "operator")).toBe("acme/1");
});

test("shares cached results between threads whose ID prefixes are not tenants", async () => {
  const run = createCachedGraph({});
  await run("orders/1", "ada");
  expect(await run("refunds/1", "bob")).toBe("orders/1");
});
