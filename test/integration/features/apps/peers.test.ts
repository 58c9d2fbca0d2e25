/** A client of a peer-to-peer cluster sees the same values, streams and interrupts as a local run. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { createMembershipAdminClient } from "../../../../adapters/cluster/peers/membership-admin-client.ts";
import { serveWorker, type WorkerServer } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { minTunedSlots } from "../../../../src/cluster/worker/slot-tuner.ts";
import { Agent, Annotation, Command, START, StateGraph } from "../../../../src/mod.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { errorWith, mentioning } from "../../../support/error-matchers.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Connected to worker", "Cannot connect to worker", "became the Raft leader");

const state = () => ({
  at: Annotation<Date>,
  seen: Annotation<Map<string, Set<bigint>>>,
  answer: Annotation<unknown>,
});

function buildGraph(options: object) {
  return new StateGraph(state())
    .addNode("note", ({ at }, ctx) => {
      ctx.stream({ at });
      return { seen: new Map([["a", new Set([2n ** 70n])]]) };
    })
    .addNode("ask", ({ at }, ctx) => ({ answer: ctx.interrupt({ since: at }) }))
    .addEdge(START, "note")
    .addEdge("note", "ask")
    .compile({ name: "visit", ...options });
}

const paid: unknown[] = [];

function buildPayment(options: object) {
  return new StateGraph(state())
    .addNode("wait", async (_state, ctx) => void paid.push(await ctx.waitForSignal("paid")))
    .addEdge(START, "wait")
    .compile({ name: "payment", ...options });
}

let folder = "";
let addresses: string[] = [];
let servers: WorkerServer[] = [];
let config: ClusterConfig;
let saver: SqliteSaver;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-peers-"));
  const store = `sqlite://${folder}/runs.db`;
  addresses = await freeAddresses(3);
  const peer = { peers: addresses, consensus: "store" } as const;
  const graphs = [
    buildGraph({}),
    buildPayment({}),
    Agent.builder("greeter")
      .llm(scriptedModel(["hello"]))
      .build(),
  ];
  servers = await Promise.all(addresses.map((listen) => serveWorker({ listen, store, graphs, peer, drainMs: 0 })));
  config = new ClusterConfig({ topology: "p2p", peers: addresses, consensus: "store" });
  saver = SqliteSaver.fromUrl(store);
});

afterAll(async () => {
  await config.close();
  await Promise.all(servers.map((server) => server.close()));
  await saver.close();
  await rm(folder, { recursive: true, force: true });
});

test("preserves non-JSON values in input, state, events, interrupts and resume values", async () => {
  // The IDs of interrupts depend on whether the store can be shared.
  await using localSaver = new SqliteSaver({ path: join(folder, "local.db") });
  await localSaver.setup();
  const local = buildGraph({ checkpointer: localSaver });
  const remote = buildGraph({ checkpointer: saver, cluster: config });
  const at = new Date(1_700_000_000_000);
  const answer = new Command({ resume: new Map([[at, /x/u]]) });
  const results: unknown[] = [];
  for (const graph of [local, remote]) {
    const parts: unknown[] = [];
    const options = { threadId: "t", runId: "r1", streamMode: ["custom", "updates", "values"] } as const;
    for await (const part of graph.stream({ at }, options)) parts.push(part);
    parts.push(
      await graph.invoke(answer, { threadId: "t", runId: "r2" }),
      (await graph.getState({ threadId: "t" }))?.values,
    );
    results.push(parts);
  }
  expect(results[1]).toEqual(results[0]);
  expect(results[1]).toContainEqual(["custom", { at }]);
});

test("a client's signal wakes a run that has no caller, without waiting for a peer's scan", async () => {
  const remote = buildPayment({ checkpointer: saver, cluster: config });
  await remote.invoke({}, { threadId: "order", runId: "order-1", onWait: "return" });
  await remote.signal("order", "paid", 12);
  expect((await saver.getRun("order-1"))?.state.pause).toBeUndefined();
  await expect.poll(() => paid).toEqual([12]);
});

test("the builder's agents run on peers", async () => {
  const agent = Agent.builder("greeter").llm(scriptedModel([])).checkpoint(saver).cluster(config).build();
  const { messages } = await agent.invoke({ messages: [{ role: "user", content: "hi" }] }, { threadId: "a" });
  expect(messages.at(-1)?.content).toMatchObject([{ text: "hello" }]);
});

test("calls an agent by name, on the version that the peers choose", async () => {
  const agent = await Agent.connect("greeter", { cluster: config, checkpointer: saver });
  expect((await agent.invoke("hi", { threadId: "by-name" })).text).toBe("hello");
});

test("rejects a reused run ID with different input, and lists every peer as a worker", async () => {
  const remote = buildGraph({ checkpointer: saver, cluster: config });
  await expect(remote.invoke({ at: new Date() }, { threadId: "e", runId: "r1" })).rejects.toMatchObject({
    code: "AlreadyExists",
  });
  // The peers start together, so one may find another's port still closed, and reach it only after a backoff.
  await expect.poll(async () => (await config.runs.workers()).workers).toHaveLength(3);
  expect((await config.runs.workers()).consensus).toBe("store");
});

test("rejects a client whose store or consensus backend differs from the cluster's", async () => {
  const other = SqliteSaver.fromUrl(`sqlite://${folder}/other.db`);
  await expect(
    buildGraph({ checkpointer: other, cluster: config }).invoke({ at: new Date() }, { threadId: "o" }),
  ).rejects.toThrow(errorWith("FailedPrecondition", {}, "checkpoint:"));
  await other.close();
  await using raft = new ClusterConfig({ topology: "p2p", peers: addresses, consensus: "raft" });
  await expect(
    buildGraph({ checkpointer: saver, cluster: raft }).invoke({ at: new Date() }, { threadId: "o" }),
  ).rejects.toMatchObject({ message: mentioning("consensus", "raft", "store") });
});

test("a peer with automatic slots reports its estimated capacity", async () => {
  const peers = await freeAddresses(1);
  const peer = { peers, consensus: "raft", dataDir: join(folder, "raft") } as const;
  const store = `sqlite://${folder}/raft.db`;
  servers.push(await serveWorker({ listen: peers[0]!, store, graphs: [buildGraph({})], peer, drainMs: 0 }));
  const admin = createMembershipAdminClient(peers);
  try {
    await expect.poll(() => admin.members(), { timeout: 20_000 }).toHaveLength(1);
    expect(await admin.members()).toMatchObject([{ load: { slots: minTunedSlots } }]);
  } finally {
    await admin.close();
  }
});
