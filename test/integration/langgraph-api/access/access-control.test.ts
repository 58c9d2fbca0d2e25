/** Authentication, and isolation between users and tenants, in the LangGraph API. */
import { Auth, HTTPException } from "@langchain/langgraph-sdk/auth";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { matchesFilter } from "../../../../src/server/langgraph-api/request/metadata-filters.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { type Api, collect, post, startCluster, subscribe, type TestCluster, userInput } from "../test-cluster.ts";

const expired = new Set(["expired"]);
const auth = new Auth()
  .authenticate((request) => {
    const name = request.headers.get("x-user");
    if (!name) throw new HTTPException(401, { message: "Sign in", headers: { "x-login": "/login" } });
    if (expired.has(name)) throw new Error("secret token has expired");
    return name;
  })
  .on("*", ({ value, user }) => {
    if ("metadata" in value) value.metadata = { ...value.metadata, owner: user.identity };
    return { owner: user.identity };
  })
  .on("assistants:delete", () => false)
  .on("store", ({ value, user }) => {
    value.namespace = [user.identity, ...(value.namespace ?? [])];
  });

const yearly = "0 0 1 1 *";
const input = { log: [] };
let cluster: TestCluster;

beforeAll(async () => {
  cluster = await startCluster();
});
afterAll(() => cluster.close());

describe("LangGraph Auth", () => {
  let api: Api;
  const as = (name: string) => api.client({ "x-user": name });
  beforeAll(() => {
    api = cluster.replica({ auth });
  });

  it("rejects anonymous requests, except for health checks", async () => {
    const anonymous = await api.request("/threads/search", post({}));
    expect([anonymous.status, anonymous.headers.get("x-login")]).toEqual([401, "/login"]);
    const rejected = await api.request("/threads/search", post({}, { "x-user": "expired" }));
    expect([rejected.status, await rejected.text()]).toEqual([401, expect.not.stringContaining("secret")]);
    expect((await api.request("/ok")).status).toBe(200);
    expect(() => cluster.replica({ auth: new Auth() })).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
  });

  it("hides a thread and its runs from other users on every route", async () => {
    const [ada, bob] = [as("ada"), as("bob")];
    const { run_id } = await ada.runs.create("ada-1", "chat", { input: userInput("Hi"), ifNotExists: "create" });
    await ada.runs.join("ada-1", run_id);
    await bob.threads.create({ threadId: "bob-1", metadata: { owner: "ada" } });
    const run = { assistant_id: "chat", input: userInput("Hi"), if_not_exists: "create" };
    const body = JSON.stringify({
      ...run,
      schedule: yearly,
      channels: ["values"],
      method: "run.start",
      params: run,
      run_ids: [run_id],
    });
    const onThread = (...paths: string[]) => paths.map((path) => `/threads/ada-1${path}`);
    const onRun = (...paths: string[]) =>
      ["/threads/ada-1", "/threads/bob-1", ""].flatMap((base) => paths.map((path) => `${base}/runs/${run_id}${path}`));
    const routes = {
      GET: [...onThread("", "/state", "/history", "/runs", "/stream"), ...onRun("", "/join", "/stream")],
      POST: [
        ...onThread("/state", "/state/checkpoint", "/history", "/copy", "/commands", "/stream/events"),
        ...onThread("/runs", "/runs/wait", "/runs/stream", "/runs/crons"),
        ...onRun("/cancel"),
        "/runs/cancel",
      ],
      PATCH: onThread("", "/state"),
      DELETE: [...onThread(""), ...onRun("")],
    };
    for (const [method, paths] of Object.entries(routes)) {
      for (const path of paths) {
        const response = await api.request(path, {
          method,
          headers: { "x-user": "bob" },
          body: method === "GET" ? null : body,
        });
        expect([response.status, await response.json()], `${method} ${path}`).toMatchObject([
          404,
          { details: { resource: expect.stringMatching(/Thread|Run/) } },
        ]);
      }
    }
    await expect(bob.threads.create({ threadId: "ada-1", ifExists: "do_nothing" })).rejects.toMatchObject({
      status: 409,
    });
    expect(await bob.threads.search({ ids: ["ada-1"] })).toEqual([]);
    expect(await bob.threads.search({ metadata: { owner: "ada" } })).toMatchObject([{ thread_id: "bob-1" }]);
    expect(await bob.threads.prune(["ada-1"])).toEqual({ pruned_count: 0 });
    expect(await ada.threads.search()).toMatchObject([{ thread_id: "ada-1", values: { messages: { length: 2 } } }]);
  });

  it("ends a subscription when another user creates the thread", async () => {
    const events = await subscribe(api, "later", {}, { "x-user": "bob" });
    await as("ada").runs.wait("later", "chat", { input: userInput("Hi"), ifNotExists: "create" });
    expect(await collect(events)).toMatchObject([{ error: "NotFound" }]);
  });

  it("separates assistants and crons, and hides them from the graph's store", async () => {
    const [ada, bob] = [as("ada"), as("bob")];
    const { assistant_id } = await ada.assistants.create({ graphId: "settings" });
    const { cron_id } = await ada.crons.create(assistant_id, { schedule: yearly, input });
    expect([
      await bob.assistants.count(),
      await bob.crons.count(),
      await ada.assistants.count(),
      await ada.crons.count(),
    ]).toEqual([0, 0, 1, 1]);
    await expect(bob.runs.wait(null, assistant_id, { input })).rejects.toMatchObject({ status: 404 });
    await expect(bob.crons.delete(cron_id)).rejects.toMatchObject({ status: 404 });
    await expect(ada.assistants.delete(assistant_id)).rejects.toMatchObject({ status: 403 });
    expect(await ada.runs.wait(null, assistant_id, { input })).toEqual({ log: ["ada", "plain"] });
  });

  it("gives the graph the authenticated user, whatever the client claims", async () => {
    const config = { configurable: { langgraph_auth_user_id: "ada" } };
    expect(await as("bob").runs.wait(null, "settings", { input, config })).toEqual({ log: ["bob", "plain"] });
    expect(await cluster.replica().client().runs.wait(null, "settings", { input, config })).toEqual({
      log: ["anonymous", "plain"],
    });
    await expect(
      as("bob").runs.wait(null, "settings", { input, context: { __langgraph__: config } }),
    ).rejects.toMatchObject({ status: 400 });
  });

  it("keeps memories in the namespace that the handler chooses", async () => {
    const [ada, bob] = [as("ada").store, as("bob").store];
    await ada.putItem(["notes"], "drink", { name: "tea" });
    await bob.deleteItem(["notes"], "drink");
    expect([
      await bob.getItem(["ada", "notes"], "drink"),
      await bob.searchItems([]),
      await bob.listNamespaces(),
    ]).toEqual([null, { items: [] }, { namespaces: [] }]);
    expect(await ada.getItem(["notes"], "drink")).toMatchObject({ value: { name: "tea" } });
  });

  it("confines users to their namespaces if only a catch-all handler guards the store", async () => {
    const catchAll = new Auth().authenticate(() => "bob").on("*", ({ user }) => ({ owner: user.identity }));
    const { store } = cluster.replica({ auth: catchAll, memoryScope: "tenant" }).client();
    expect(await store.searchItems(["notes", "bob"])).toEqual({ items: [] });
    for (const prefix of [[], ["ada"]]) await expect(store.searchItems(prefix)).rejects.toMatchObject({ status: 403 });
  });

  it("hides a thread's crons if only threads have a handler", async () => {
    const { thread_id: threadId } = await as("eve").threads.create();
    const { cron_id } = await as("eve").crons.createForThread(threadId, "chat", { schedule: yearly });
    const threadsOnly = new Auth().authenticate(() => "bob").on("threads", ({ user }) => ({ owner: user.identity }));
    const { crons } = cluster.replica({ auth: threadsOnly }).client();
    expect(await crons.search({ threadId })).toEqual([]);
    await expect(crons.delete(cron_id)).rejects.toMatchObject({ status: 404 });
  });

  it("withholds new runs from an open stream whose credentials have expired", async () => {
    const { thread_id } = await as("kim").threads.create();
    const outcome = collect(await subscribe(api, thread_id, {}, { "x-user": "kim" }), () => true).catch(
      (error) => error.code,
    );
    expired.add("kim");
    await cluster
      .replica()
      .client()
      .runs.wait(thread_id, "chat", { input: userInput("Hi") });
    expect(await outcome).toBe("Unavailable");
  });

  it.each(["acme/t", "eu::t", "cron@2030-01-01T00:00:00.000Z"])("reserves the thread ID %s", async (threadId) => {
    await expect(as("bob").threads.create({ threadId })).rejects.toMatchObject({ status: 400 });
  });

  it.each([
    [{ owner: { $eq: "ada" }, readers: { $contains: "bob" } }, true],
    [{ readers: { $contains: ["bob", "eve"] } }, false],
    [{ owner: { $contains: "a" } }, false],
    [{ owner: { $ne: "bob" } }, false],
    [{ team: undefined }, false],
  ])("evaluates the filter %o as %s", (filter, expected) => {
    expect(matchesFilter({ owner: "ada", readers: ["bob"] }, filter)).toBe(expected);
  });
});

it("applies the tenant and permissions of the token in x-api-key, and erases the tenant's records", async () => {
  const key = (name: string) => `${name}-0123456789abcdef`;
  const access = tokenAccess([
    { subject: "acme", token: key("acme"), actions: ["read", "run"], tenant: "acme" },
    { subject: "viewer", token: key("viewer"), actions: ["read"], tenant: "acme" },
    { subject: "other", token: key("other"), actions: ["read", "run"], tenant: "other" },
  ]);
  const api = cluster.replica({ access });
  const as = (name: string) => api.client({ "x-api-key": key(name) });
  const count = async (name: string) => {
    const { threads, assistants, crons, store } = as(name);
    return [
      await threads.count(),
      await assistants.count({ name: "custom" }),
      await crons.count(),
      (await store.searchItems([])).items.length,
    ];
  };
  await as("acme").store.putItem(["notes"], "plan", {});
  await as("acme").assistants.create({ graphId: "chat", name: "custom" });
  await as("acme").crons.create("chat", { schedule: yearly });
  expect(await as("acme").runs.wait("t", "settings", { input, ifNotExists: "create" })).toEqual({
    log: ["anonymous", "plain", "plan"],
  });
  expect(await count("viewer")).toEqual([1, 1, 1, 1]);
  expect(await count("other")).toEqual([0, 0, 0, 0]);
  const countNodes = async (name: string, graph: string) => (await as(name).assistants.getGraph(graph)).nodes.length;
  expect(await countNodes("viewer", "settings")).toBeGreaterThan(0);
  expect([await countNodes("viewer", "chat"), await countNodes("other", "settings")]).toEqual([0, 0]);
  expect(await as("other").assistants.getSchemas("settings")).toMatchObject({ graph_id: "settings" });
  await expect(as("viewer").threads.delete("t")).rejects.toMatchObject({ status: 403 });
  await expect(count("unknown")).rejects.toMatchObject({ status: 401 });
  await erase(cluster.saver, { tenant: "acme" });
  expect(await count("acme")).toEqual([0, 0, 0, 0]);
});

it("allows only the configured origins, also to read an error", async () => {
  const api = cluster.replica({ auth, cors: { allow_origin_regex: "https://\\w+\\.app\\.example" } });
  const origin = "https://chat.app.example";
  const preflight = async (target: Api, from: string) =>
    (
      await target.request("/threads", {
        method: "OPTIONS",
        headers: { origin: from, "access-control-request-method": "POST" },
      })
    ).headers.get("access-control-allow-origin");
  expect(await preflight(api, origin)).toBe(origin);
  expect(await preflight(api, `${origin}.other.example`)).toBeNull();
  expect(await preflight(cluster.replica(), origin)).toBeNull();
  const { status, headers } = await api.request("/threads", post({}, { origin }));
  expect([status, headers.get("access-control-allow-origin"), headers.get("access-control-expose-headers")]).toEqual([
    401,
    origin,
    expect.stringContaining("content-location"),
  ]);
});

it("leaves out disabled routes", async () => {
  await expect(
    cluster
      .replica({ disable: ["store"] })
      .client()
      .store.listNamespaces(),
  ).rejects.toMatchObject({ status: 404 });
});

it("keeps plain IDs in the store's zone, and rejects a caller of another zone", async () => {
  const zoned = await startCluster([], "eu");
  try {
    const { runs, threads, store } = zoned.replica({ contextOf: () => ({ residency: "eu" }) }).client();
    await store.putItem(["notes"], "plan", {});
    const { run_id } = await runs.create("t", "settings", { input, ifNotExists: "create" });
    expect(await runs.join("t", run_id)).toEqual({ log: ["anonymous", "plain", "plan"] });
    expect(await threads.search()).toMatchObject([{ thread_id: "t" }]);
    expect((await zoned.saver.getRun(`eu::${run_id}`))?.spec).toMatchObject({
      threadId: "eu::t",
      residency: { regions: expect.arrayContaining(["eu-west-1"]) },
    });
    await expect(
      zoned
        .replica({ contextOf: () => ({ residency: "us-east-1" }) })
        .client()
        .threads.create(),
    ).rejects.toMatchObject({ status: 403 });
  } finally {
    await zoned.close();
  }
});
