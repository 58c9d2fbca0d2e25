/** What one user's requests can see and load of other users' items, assistants and secrets. */
import { tool } from "@langchain/core/tools";
import { FakeListChatModel } from "@langchain/core/utils/testing";
import { Annotation, START, StateGraph } from "@langchain/langgraph";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { z } from "zod";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { type Api, collect, isRunEnd, post, startCluster, subscribe, type TestCluster } from "../test-cluster.ts";

const signIn = () =>
  new Auth().authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [], token: "s3cret" }));
const ownerAuth = () =>
  signIn().on("*", ({ value, user }) => {
    if ("metadata" in value) value.metadata = { ...value.metadata, owner: user.identity };
    return { owner: user.identity };
  });
const as = (api: Api, name: string) => api.client({ "x-user": name });
const input = { log: [] };
const broken = tool(() => Promise.reject(new Error("no such order")), { name: "broken", schema: z.object({}) });
const toolUser = new StateGraph(Annotation.Root({ log: Annotation<string[]>() }))
  .addNode("call", (_state, config) => broken.invoke({}, config).then(() => ({})))
  .addEdge(START, "call")
  .compile();
const reviewer = new StateGraph(Annotation.Root({ log: Annotation<string[]>() }))
  .addNode("review", async () => {
    await new FakeListChatModel({ responses: ["§"] }).invoke("Check", { tags: ["langsmith:hidden"] });
    await new FakeListChatModel({ responses: ["¶"] }).invoke("Answer");
    return {};
  })
  .addEdge(START, "review")
  .compile();
const keyQuoter = new StateGraph(Annotation.Root({ log: Annotation<string[]>() }))
  .addNode("call", () => Promise.reject(new Error("Incorrect API key provided: k3y-of-the-operator")))
  .addEdge(START, "call")
  .compile();
let cluster: TestCluster;

beforeEach(async () => {
  cluster = await startCluster([
    fromLangGraph(toolUser, { name: "broken" }),
    fromLangGraph(keyQuoter, { name: "quoter" }),
    fromLangGraph(reviewer, { name: "reviewer" }),
  ]);
});
afterEach(async () => {
  vi.restoreAllMocks();
  await cluster.close();
});

it.each([[["cases", "ada"]], [["cases"]]])("applies a store filter to each item under %j", async (namespace) => {
  const api = cluster.replica({
    auth: signIn().on("store", ({ user }) => user.identity === "staff" || { owner: user.identity }),
    memoryScope: "tenant",
  });
  const [ada, staff] = [as(api, "ada").store, as(api, "staff").store];
  await ada.putItem(namespace, "claim", { owner: "ada" });
  await staff.putItem(namespace, "note", { owner: "staff" });
  await staff.putItem([...namespace, "fraud"], "unlabelled", {});
  expect(await ada.searchItems(namespace, { limit: 1 })).toMatchObject({ items: [{ key: "claim" }] });
  expect(await ada.listNamespaces({ prefix: namespace })).toEqual({ namespaces: [namespace] });
  await expect(ada.getItem(namespace, "note")).rejects.toMatchObject({ status: 404 });
  await expect(ada.deleteItem(namespace, "note")).rejects.toMatchObject({ status: 404 });
  await expect(ada.putItem(namespace, "note", { owner: "ada" })).rejects.toMatchObject({ status: 404 });
  await expect(ada.putItem(namespace, "forged", { owner: "staff" })).rejects.toMatchObject({ status: 403 });
  expect((await staff.searchItems(namespace)).items).toHaveLength(3);
});

it("keeps a user's own items reachable if they lack the filter's fields", async () => {
  const { store } = as(cluster.replica({ auth: ownerAuth() }), "ada");
  await store.putItem(["notes", "ada"], "drink", { name: "tea" });
  expect(await store.getItem(["notes", "ada"], "drink")).toMatchObject({ value: { name: "tea" } });
});

it("gives each user private memories and assistants, beside the shared ones", async () => {
  const shared = cluster.replica().client();
  await shared.store.putItem(["notes"], "policy", {});
  await shared.assistants.create({ graphId: "settings", name: "custom shared" });
  const options = { auth: signIn(), memoryScope: "user" } as const;
  const ada = as(cluster.replica(options), "ada");
  await ada.store.putItem(["notes"], "diet", {});
  const { assistant_id } = await ada.assistants.create({ graphId: "settings", name: "custom" });
  await ada.assistants.update("settings", { config: { configurable: { tone: "warm" } } });
  const second = cluster.replica(options);
  const view = async (name: string) => {
    const { runs, assistants } = as(second, name);
    return [await runs.wait(null, "settings", { input }), await assistants.count({ name: "custom" })];
  };
  expect(await view("ada")).toEqual([{ log: ["ada", "warm", "diet", "policy"] }, 2]);
  expect(await view("bob")).toEqual([{ log: ["bob", "plain", "policy"] }, 1]);
  await expect(as(second, "bob").assistants.get(assistant_id)).rejects.toMatchObject({ status: 404 });
  await erase(cluster.saver, { user: "ada" });
  expect(await view("ada")).toEqual([{ log: ["ada", "plain", "policy"] }, 1]);
});

it("loads no other user's assistants, crons, delayed runs or items", async () => {
  const api = cluster.replica({ auth: ownerAuth() });
  for (const name of ["ada", "bob", "eve"]) {
    const { assistants, crons, runs, store } = as(api, name);
    const content = { log: [`of-${name}`] };
    await assistants.create({ graphId: "settings", context: content });
    await runs.create(name, "settings", { input: content, ifNotExists: "create", afterSeconds: 3_600 });
    await crons.createForThread(name, "settings", { input: content, schedule: "0 0 1 1 *" });
    await store.putItem([name], "note", content);
  }
  const reads = [vi.spyOn(MemorySaver.prototype, "getDocument"), vi.spyOn(MemorySaver.prototype, "listDocuments")];
  const { assistants, crons, runs, store } = as(api, "bob");
  const found = [
    await assistants.search(),
    await crons.search(),
    await runs.list("bob"),
    (await store.searchItems(["bob"])).items,
  ];
  expect(found.map(({ length }) => length)).toEqual([1, 1, 1, 1]);
  const documents = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
  const loaded = documents.flat().map((document) => new TextDecoder().decode(document?.value));
  expect(new Set(loaded.join().match(/of-(ada|bob|eve)/g))).toEqual(new Set(["of-bob"]));
});

it.each(["nested", "tools", "broken"])(
  "streams no bearer token or stack trace from the graph %s",
  async (assistant_id) => {
    const api = cluster.replica({ auth: ownerAuth() });
    const headers = { "x-user": "ada" };
    const stream_mode = ["debug", "checkpoints", "tasks", "events", "messages-tuple", "updates", "values", "tools"];
    const run = { assistant_id, input: { ...input, messages: [{ type: "human", content: "Hi" }] } };
    const send = async (path: string, body: object) => await (await api.request(path, post(body, headers))).text();
    const v1 = await send("/threads/t/runs/stream", {
      ...run,
      stream_mode,
      stream_subgraphs: true,
      if_not_exists: "create",
    });
    await send("/threads", { thread_id: "v2" });
    const events = await subscribe(api, "v2", { channels: ["checkpoints", "tasks", "tools", "lifecycle"] }, headers);
    await send("/threads/v2/commands", { id: 1, method: "run.start", params: run });
    const shown = [v1, JSON.stringify(await collect(events, isRunEnd)), await send("/threads/t/history", {})].join();
    expect(v1).toContain(assistant_id === "broken" ? "on_tool_error" : "langgraph_auth_user");
    expect(shown.match(/.{0,200}(s3cret|\\n +at )/)?.[0]).toBeUndefined();
  },
);

it.each(["events", "messages"] as const)("leaves what is tagged as hidden out of the mode %s", async (streamMode) => {
  const { runs } = cluster.replica().client();
  const shown = JSON.stringify(await collect(runs.stream(null, "reviewer", { input, streamMode })));
  expect(shown).toContain("¶");
  expect(shown).not.toMatch(/§|langsmith:hidden/);
});

it("keeps a provider's key that an error quotes from the stream, the thread and its history", async () => {
  const { runs, threads } = as(cluster.replica({ auth: ownerAuth() }), "ada");
  const streamMode = ["values", "updates", "events", "debug", "tasks", "checkpoints"] as const;
  const stream = runs.stream("t", "quoter", { input, ifNotExists: "create", streamMode: [...streamMode] });
  const seen = [
    await collect(stream),
    await threads.get("t"),
    await threads.getState("t"),
    await threads.getHistory("t"),
  ];
  expect(JSON.stringify(seen)).toContain("Incorrect API key provided: [redacted]");
  expect(JSON.stringify(seen).match(/.{0,80}k3y/g)).toBeNull();
});
