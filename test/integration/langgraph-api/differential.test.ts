/** Runs each scenario against LangGraph's development server and ours, and compares what a client observes. */
import { RemoteGraph } from "@langchain/langgraph/remote";
import type { Client } from "@langchain/langgraph-sdk";
import { afterAll, beforeAll, expect, it } from "vitest";
import { type ReferenceServer, startReferenceServer } from "./reference-server.ts";
import {
  type Api,
  collect,
  isRunEnd,
  post,
  startCluster,
  subscribe,
  type TestCluster,
  userInput,
  type Wire,
} from "./test-cluster.ts";

type Scenario = (client: Client, threadId: string, api: Api) => Promise<unknown>;

const input = { log: ["start"] };
const pick = (object: Wire, ...keys: string[]) => Object.fromEntries(keys.map((key) => [key, object[key]]));
const statusOf = (call: Promise<unknown>) =>
  call.then(
    () => "ok",
    (error) => error.status,
  );
const describeState = ({ values, next, tasks, metadata, parent_checkpoint }: Wire): object => ({
  values,
  next,
  hasParent: Boolean(parent_checkpoint),
  ...pick(metadata ?? {}, "step", "source"),
  tasks: tasks.map((task: Wire) => ({
    ...pick(task, "name", "interrupts", "result"),
    state: task.state && describeState(task.state),
  })),
});
const describeStream = async (stream: AsyncIterable<unknown>) =>
  (await collect(stream)).map(({ event, data }) => {
    if (event === "metadata" || event === "messages/metadata") return event;
    return [event, event === "messages" ? [data[0], data[1].langgraph_node] : data];
  });

async function runCommand(api: Api, threadId: string, method: string, params: object, since?: number): Promise<Wire[]> {
  const events = await subscribe(api, threadId, { since });
  await api.request(`/threads/${threadId}/commands`, post({ id: 1, method, params }));
  return await collect(events, isRunEnd);
}

/** Compares per namespace, because our root events come from the store. For the same reason, all our interrupts are root events. */
function describeEvents(events: Wire[]): unknown[] {
  return events
    .map((event) =>
      event.method === "input.requested" ? { ...event, params: { ...event.params, namespace: [] } } : event,
    )
    .toSorted((a, b) => a.params.namespace.length - b.params.namespace.length)
    .map(({ method, params }) => [method, params.namespace, method === "updates" && params.node, params.data]);
}

const scenarios: Record<string, Scenario> = {
  "an empty thread": async ({ threads }, threadId) => [
    pick(await threads.update(threadId, { metadata: { topic: "tea" } }), "status", "metadata"),
    describeState(await threads.getState(threadId)),
    await threads.getHistory(threadId),
    await threads.count({ metadata: { topic: "tea" } }),
    await statusOf(threads.create({ threadId })),
    await statusOf(threads.create({ threadId, ifExists: "do_nothing" })),
    await statusOf(threads.delete(threadId)),
    await statusOf(threads.get(threadId)),
  ],
  "a node's config": async ({ runs }, id) => {
    const { log }: Wire = await runs.wait(id, "settings", { input, config: { configurable: { listFields: true } } });
    // Workers set the durability, the reference uses `streamEvents`, and copying headers is opt-in.
    return log.filter(
      (name: string) => !["durability", "version", "encoding", "configurable.user-agent"].includes(name),
    );
  },
  "a streamed chat": async ({ runs, threads }, id) => [
    await describeStream(
      runs.stream(id, "chat", {
        input: userInput("Hi"),
        streamMode: ["values", "updates", "messages-tuple", "custom"],
      }),
    ),
    pick(await threads.get(id), "status", "values", "metadata"),
    (await threads.getHistory(id)).map(describeState),
    (await runs.list(id)).map((run) => pick(run, "status", "multitask_strategy")),
  ],
  "the older messages mode": ({ runs }, id) =>
    describeStream(runs.stream(id, "chat", { input: userInput("Hi"), streamMode: "messages" })),
  "a tool": ({ runs }, id) =>
    describeStream(
      runs.stream(id, "tools", { input: userInput("Hi"), streamMode: ["updates", "messages-tuple", "tools"] }),
    ),
  "callback events": async ({ runs }, id) =>
    (await collect(runs.stream(id, "chat", { input: userInput("Hi"), streamMode: "events" })))
      .filter(({ data }) => data.event?.startsWith("on_chat_model"))
      .map(({ data }) => [data.event, data.data.chunk, data.metadata.langgraph_node]),
  "debug modes": async ({ runs }, id) =>
    (await collect(runs.stream(id, "chat", { input: userInput("Hi"), streamMode: ["tasks", "checkpoints", "debug"] })))
      .map(({ event, data }) => JSON.stringify([event, data.type, data.name, data.next]))
      .sort(),
  "an interrupt": async ({ runs, threads }, id) => [
    await describeStream(runs.stream(id, "approval", { input, streamMode: ["values", "updates"] })),
    pick(await threads.get(id), "status", "interrupts"),
    describeState(await threads.getState(id)),
    await describeStream(
      runs.stream(id, "approval", { command: { resume: "yes" }, streamMode: ["values", "updates"] }),
    ),
  ],
  "a breakpoint, an edit and a copy": async ({ runs, threads }, id) => {
    const paused = await describeStream(
      runs.stream(id, "approval", { input, interruptBefore: ["ask"], streamMode: ["values", "updates"] }),
    );
    await threads.updateState(id, { values: { log: ["edit"] }, asNode: "ask" });
    const copy = await threads.copy(id);
    return [
      paused,
      (await threads.getHistory(copy.thread_id, { limit: 3 })).map(describeState),
      (await runs.list(id)).length,
    ];
  },
  "a run from an older checkpoint": async ({ runs, threads }, id) => {
    await runs.wait(id, "chat", { input: userInput("one") });
    const { checkpoint } = await threads.getState(id);
    await runs.wait(id, "chat", { input: userInput("two") });
    return [
      await runs.wait(id, "chat", { input: userInput("three"), checkpoint }),
      describeState(await threads.getState(id, checkpoint)),
    ];
  },
  subgraphs: async ({ runs, threads }, id) => [
    await describeStream(runs.stream(id, "nested", { input, streamMode: "updates", streamSubgraphs: true })),
    describeState(await threads.getState(id, undefined, { subgraphs: true })),
    await runs.wait(id, "nested", { command: { resume: "yes" } }),
  ],
  "a failure": async ({ runs, threads }, id) => [
    await describeStream(runs.stream(id, "failing", { input })),
    // The development server wraps this error in another one.
    JSON.stringify(await runs.wait(id, "failing", { input, raiseError: false })).match(
      /__error__|RangeError|out of range/g,
    ),
    (await threads.get(id)).status,
  ],
  assistants: async ({ assistants, runs }) => {
    const { assistant_id: id } = await assistants.create({
      graphId: "settings",
      config: { configurable: { tone: "dry" } },
    });
    const updated = await assistants.update(id, { config: { configurable: { tone: "warm" } } });
    const { nodes, edges } = await assistants.getGraph("nested", { xray: true });
    return [
      pick(updated, "version", "name", "graph_id", "config"),
      await runs.wait(null, id, { input }),
      (await assistants.getVersions(id)).map(({ version }) => version),
      pick(await assistants.setLatest(id, 1), "version", "config"),
      (await assistants.search({ graphId: "chat" })).map(({ assistant_id }) => assistant_id.split("-")),
      [nodes.map((node) => node.id), edges],
      await statusOf(assistants.delete(id)),
      await statusOf(assistants.get(id)),
    ];
  },
  "the store": async ({ store }) => {
    await store.putItem(["users", "ada"], "drink", { name: "tea" });
    return [
      pick(await store.getItem(["users", "ada"], "drink"), "namespace", "key", "value"),
      (await store.searchItems(["users"], { filter: { name: "tea" } })).items.map(({ key }) => key),
      await store.listNamespaces(),
      await statusOf(store.deleteItem(["users", "ada"], "drink")),
      await store.getItem(["users", "ada"], "drink"),
    ];
  },
  RemoteGraph: async (client, thread_id) => {
    const graph = new RemoteGraph({ graphId: "chat", client });
    const config = { configurable: { thread_id } };
    return [
      await graph.invoke(userInput("Hi"), config),
      await collect(await graph.stream(userInput("More"), { ...config, streamMode: "updates" })),
      await graph.updateState(config, userInput("Edit"), "model"),
      pick(await graph.getState(config), "values", "next"),
      (await collect(graph.getStateHistory(config))).length,
    ];
  },
  "protocol v2: a chat": async (_client, id, api) =>
    describeEvents(await runCommand(api, id, "run.start", { assistant_id: "chat", input: userInput("Hi") })),
  "protocol v2: a subgraph": async (_client, id, api) =>
    describeEvents(await runCommand(api, id, "run.start", { assistant_id: "nested", input })),
  "protocol v2: a tool": async (_client, id, api) =>
    describeEvents(await runCommand(api, id, "run.start", { assistant_id: "tools", input: userInput("Hi") })),
  "protocol v2: a failure": async (_client, id, api) =>
    describeEvents(await runCommand(api, id, "run.start", { assistant_id: "failing", input })),
  "protocol v2: an interrupt": async (_client, id, api) => {
    const first = await runCommand(api, id, "run.start", { assistant_id: "approval", input });
    const { interrupt_id } = first.find(({ method }) => method === "input.requested").params.data;
    const second = await runCommand(
      api,
      id,
      "input.respond",
      { interrupt_id, namespace: [], response: "yes" },
      first.at(-1).seq,
    );
    return describeEvents([...first, ...second]);
  },
};

/** Masks generated IDs, and drops fields that are null or empty. */
function normalize(observed: unknown): unknown {
  const optional = /^(additional_kwargs|response_metadata|tool_call_chunks|tool_calls|invalid_tool_calls)$/;
  const text = JSON.stringify(observed, (key, value) => {
    // Whether a tool's message has its ID yet depends on when the event is serialized.
    if (value?.type === "tool") return pick(value, "type", "name", "content", "status", "tool_call_id");
    return value === null || (optional.test(key) && Object.keys(value ?? {}).length === 0) ? undefined : value;
  });
  return JSON.parse(text.replace(/(run-)?[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}|[\da-f]{32}/g, "ID"));
}

let cluster: TestCluster;
let reference: ReferenceServer;
let ours: Api;

beforeAll(async () => {
  cluster = await startCluster();
  ours = cluster.replica();
  reference = await startReferenceServer();
}, 120_000);

afterAll(() => Promise.all([cluster?.close(), reference?.close()]));

it.each(Object.entries(scenarios))(
  "matches the development server: %s",
  async (_name, scenario) => {
    const observe = async (api: Api) =>
      normalize(await scenario(api.client(), (await api.client().threads.create()).thread_id, api));
    const [actual, expected] = await Promise.all([observe(ours), observe(reference)]);
    expect(actual).toEqual(expected);
  },
  60_000,
);
