import { expect, test, vi } from "vitest";
import { ClusterConfig, Coordinator, runsFetch } from "../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import { MemorySaver } from "../../src/mod.ts";

const invalidField = (field: string) =>
  expect.objectContaining({ code: "InvalidArgument", details: expect.objectContaining({ field }) });

test.each(["heartbeatTimeoutMs", "silentMs"])("ClusterConfig accepts and validates %s", (field) => {
  const create = (value: number) =>
    new ClusterConfig({ topology: "coordinator-worker", workers: ["127.0.0.1:1"], [field]: value });
  expect(() => create(1_000)).not.toThrow();
  expect(() => create(0)).toThrow(invalidField(field));
});

test.each(["commitConcurrency", "lanes"])("PostgresSaver accepts and validates %s", async (field) => {
  const create = (value: number) => new PostgresSaver({ url: "postgres://127.0.0.1:1/unused", [field]: value });
  await create(2).close();
  expect(() => create(0)).toThrow(invalidField(field));
});

test.each(["startBackgroundJobs", "tend"] as const)("runsFetch starts background jobs through %s", async (method) => {
  const config = new ClusterConfig({ topology: "coordinator-worker", discovery: { find: async () => [] } });
  await using coordinator = new Coordinator({ config, saver: new MemorySaver() });
  const start = vi.spyOn(coordinator, "startBackgroundJobs").mockReturnValue();
  // Copying the API drops its own start hook, which leaves only the method under test.
  const runs = Object.fromEntries(Object.entries(coordinator.runs)) as unknown as Coordinator["runs"];
  runsFetch({ runs, ports: coordinator.ports, [method]: () => coordinator[method]() });
  expect(start).toHaveBeenCalledOnce();
});
