import { expect, test } from "vitest";
import { AgentmaticError, Annotation, type CachePolicy, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

/** Returns a function that runs a cached node, and resolves with the ID of the thread that computed its result. */
function createCachedGraph(cachePolicy: CachePolicy, checkpointer = new MemorySaver(), ports = virtualPorts()) {
  const graph = new StateGraph({ origin: Annotation<string>() })
    .addNode("lookUp", (_, { threadId }) => ({ origin: threadId }), { cachePolicy, input: [] })
    .addEdge(START, "lookUp")
    .compile({ checkpointer, ports });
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

test("bypasses the cache and logs a warning if the tenant cannot be read", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const run = createCachedGraph({}, saver, ports);
  await run("plain", "operator");
  saver.listRuns = () => Promise.reject(new AgentmaticError("Unavailable", "down"));
  expect(await run("acme/1", "operator")).toBe("acme/1");
  expect(ports.lines).toMatchObject([{ level: "warn", fields: { code: "Unavailable" } }]);
});
