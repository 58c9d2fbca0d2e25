/** Requests from other origins and regions, and projects whose `Auth` has handlers for only some events. */
import { Auth } from "@langchain/langgraph-sdk/auth";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { startCluster, type TestCluster } from "../test-cluster.ts";

const input = { log: [] };
let cluster: TestCluster;

beforeAll(async () => {
  cluster = await startCluster();
});
afterAll(() => cluster.close());

describe("a page on another origin", () => {
  const origin = "https://app.example";
  const page = { origin, "sec-fetch-site": "cross-site" };

  it.each([{ origins: [`${origin}/`] }, { cors: { allow_origins: [origin] } }, { cors: { allow_origins: ["*"] } }])(
    "cancels runs and copies threads with %j",
    async (options) => {
      const { runs, threads } = cluster.replica(options).client(page);
      const { thread_id } = await threads.create({ metadata: { topic: "tea" } });
      const { run_id } = await runs.create(thread_id, "settings", { input, afterSeconds: 3_600 });
      await runs.cancel(thread_id, run_id);
      expect(await runs.list(thread_id)).toMatchObject([{ status: "interrupted" }]);
      expect(await threads.copy(thread_id)).toMatchObject({ metadata: { topic: "tea" } });
    },
  );

  it.each<[string, Record<string, string>]>([
    ["https://other.example", {}],
    ["https://other.example", { authorization: "Basic YTpi" }],
    ["*", { cookie: "session=1" }],
  ])("is rejected if only %s is allowed and the browser adds %j", async (allowed, headers) => {
    const { threads } = cluster.replica({ origins: [allowed] }).client({ ...page, ...headers });
    await expect(threads.copy("t")).rejects.toMatchObject({ status: 403 });
  });
});

describe("an Auth with few handlers", () => {
  const named = () => new Auth().authenticate((request) => request.headers.get("x-user")!);
  const users = (auth: object) => {
    const api = cluster.replica({ auth });
    return { ada: api.client({ "x-user": "ada" }), bob: api.client({ "x-user": "bob" }) };
  };
  const yearly = { schedule: "0 0 1 1 *", input };

  it("keeps stateless crons as private as threads", async () => {
    const { ada, bob } = users(named().on("threads", ({ user }) => ({ owner: user.identity })));
    const { cron_id } = await ada.crons.create("settings", yearly);
    expect([await ada.crons.count(), await bob.crons.count()]).toEqual([1, 0]);
    await expect(bob.crons.delete(cron_id)).rejects.toMatchObject({ status: 404 });
  });

  it("skips denied threads in cron searches and bulk cancellations", async () => {
    const { ada, bob } = users(named().on("threads", ({ user }) => user.identity === "ada"));
    const { thread_id } = await ada.threads.create();
    await ada.crons.createForThread(thread_id, "settings", yearly);
    await ada.runs.create(thread_id, "settings", { input, afterSeconds: 3_600 });
    expect(await bob.crons.search()).toEqual([]);
    await bob.runs.cancelMany({ status: "all" });
    expect(await ada.runs.list(thread_id)).toMatchObject([{ status: "pending" }]);
  });

  it("returns an existing assistant only to a user who may read it", async () => {
    const { ada, bob } = users(named().on("assistants:read", ({ user }) => ({ owner: user.identity })));
    const created = await ada.assistants.create({ graphId: "settings", metadata: { owner: "ada" } });
    const again = { graphId: "settings", assistantId: created.assistant_id, ifExists: "do_nothing" } as const;
    expect(await ada.assistants.create(again)).toEqual(created);
    await expect(bob.assistants.create(again)).rejects.toMatchObject({ status: 409 });
  });

  it("applies the update filter to a new thread's supersteps", async () => {
    const { bob } = users(named().on("threads:update", () => ({ editable: "yes" })));
    const supersteps = [{ updates: [{ values: input, asNode: "__start__" }] }];
    await expect(bob.threads.create({ graphId: "settings", supersteps })).rejects.toMatchObject({ status: 403 });
  });
});

it("hides a restricted thread from an application that declares another region", async () => {
  const owner = cluster.replica({ contextOf: () => ({ residency: "eu" }) }).client();
  const { thread_id } = await owner.threads.create();
  const { run_id } = await owner.runs.create(thread_id, "settings", { input: { log: ["confidential"] } });
  await owner.runs.join(thread_id, run_id);
  const api = cluster.replica();
  for (const path of ["", "/state", "/history", `/runs/${run_id}/join`]) {
    const readFrom = async (region: string) =>
      (await api.request(`/threads/${thread_id}${path}`, { headers: { "agentmatic-region": region } })).text();
    expect(await readFrom("eu-central-1"), path).toContain("confidential");
    expect(await readFrom("us-east-1"), path).not.toContain("confidential");
  }
  const abroad = api.client({ "agentmatic-region": "us-east-1" });
  await expect(abroad.threads.getState(thread_id)).rejects.toMatchObject({ status: 403 });
  expect(JSON.stringify(await abroad.threads.search())).not.toContain("confidential");
});
