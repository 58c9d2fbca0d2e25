import { expect, test } from "vitest";
import { ClusterConfig, type ClusterOptions, type FromDnsOptions } from "../../../adapters/cluster/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { errorWith, invalidField } from "../../support/error-matchers.ts";

const validOptions: ClusterOptions = { topology: "coordinator-worker", workers: ["w-1:9090", "w-2:9090"] };

test("accepts the documented options", () => {
  const config = new ClusterConfig({ ...validOptions, transport: "grpc", loadBalancing: "least-loaded" });
  expect(config.options.workers).toEqual(["w-1:9090", "w-2:9090"]);
});

test.each([
  ["topology", { topology: "ring" }],
  ["transport", { transport: "smoke" }],
  ["workers", { workers: [] }],
  ["workers[1]", { workers: ["w:1", "w:1"] }],
  ["workers[0]", { workers: [5] }],
  ["loadBalancing", { loadBalancing: "fair" }],
  ["heartbeatTimeoutMs", { heartbeatTimeoutMs: 0 }],
  ["queue.max", { queue: { max: Number.NaN } }],
  ["peers", { peers: ["p:1"] }],
])("rejects an invalid %s", (field, change) => {
  const build = () => new ClusterConfig({ ...validOptions, ...change } as never);
  expect(build).toThrow(expect.objectContaining({ code: "InvalidArgument", message: expect.stringContaining(field) }));
});

test.each([
  ["peers", {}],
  ["peers", { peers: [] }],
  ["peers[1]", { peers: ["p:1", "p:1"] }],
  ["consensus", { peers: ["p:1"], consensus: "votes" }],
  ["workers", { peers: ["p:1"], workers: ["w:1"] }],
  ["queue", { peers: ["p:1"], queue: { max: 1 } }],
])("rejects an invalid %s in the p2p topology (%j)", (field, change) => {
  const build = () => new ClusterConfig({ topology: "p2p", ...change } as never);
  expect(build).toThrow(invalidField(field));
});

test("rejects coordinator() in the p2p topology, and runs in the coordinator-worker topology", () => {
  const peers = new ClusterConfig({ topology: "p2p", peers: ["p:1", "p:2", "p:3"], consensus: "raft" });
  expect(() => peers.coordinator(new MemorySaver())).toThrow(errorWith("Unsupported", {}, "topology", "config.runs"));
  expect(() => new ClusterConfig(validOptions).runs).toThrow(errorWith("Unsupported", {}, "topology", "coordinator("));
});

test("fromDns() configures discovery and passes the other options through", () => {
  const { options } = ClusterConfig.fromDns("agentmatic-worker.default.svc.cluster.local:9090", {
    heartbeatTimeoutMs: 500,
  });
  expect(options).toMatchObject({ topology: "coordinator-worker", heartbeatTimeoutMs: 500, discovery: {} });
});

test.each([
  ["name", ""],
  ["name", "http://agentmatic-worker:9090"],
  ["name", "agentmatic-worker:99999"],
  ["servers", "w:9090", { dns: { servers: ["somewhere"] } }],
  ["everyMs", "w:9090", { dns: { everyMs: 0 } }],
  ["workers[0]", "w:9090", { workers: [""] }],
] as const)("fromDns() rejects an invalid %s (%j)", (field, name, options: FromDnsOptions = {}) => {
  const build = () => ClusterConfig.fromDns(name, options);
  expect(build).toThrow(expect.objectContaining({ code: "InvalidArgument", message: expect.stringContaining(field) }));
});
