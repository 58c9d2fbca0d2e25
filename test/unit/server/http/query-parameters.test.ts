import { Hono } from "hono";
import { expect, test } from "vitest";
import { operations } from "../../../../src/run/api/operations.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { routeParameters } from "../../../../src/server/http/query-parameters.ts";

const echo = async (request: object) => request;
const runs = { list: echo, getState: echo, getHistory: echo, getItem: echo, get: async () => ({}) };
const app = new Hono()
  .route("/:org/agents", createRunsApp(runs as unknown as RunsApi))
  .post("/:org/agents/own", (c) => c.json(c.req.query()));

async function send(line: string): Promise<unknown> {
  const [method = "", path] = line.split(" ");
  return await (await app.request(`/acme/agents${path}`, { method })).json();
}

test.each<[string, object]>([
  ["GET /runs?threadId=t", { threadId: "t" }],
  ["GET /runs?thread_id=t&thread=t&userId=u", { threadId: "t", user: "u" }],
  [
    "GET /runs?statuses[]=failed&status=queued&cursor=c&Limit=2",
    { statuses: ["failed", "queued"], after: "c", limit: 2 },
  ],
  ["GET /runs?tenant=acme", { tenant: "acme" }],
  ["GET /runs?_=17&access_token=secret&key=secret", {}],
  ["GET /runs/r?user=ada&tenant=acme&version=7", {}],
  ["GET /threads/t/state?checkpointId=c&checkpoint_ns=n", { threadId: "t", checkpointId: "c", ns: "n" }],
  ["GET /store/items?namespace=a&namespace=b&key=k&user_id=u", { namespace: ["a", "b"], key: "k", user: "u" }],
  ["POST /own?threadId=t", { threadId: "t" }],
])("%s works", async (line, request) => {
  expect(await send(line)).toEqual(request);
});

test.each([
  ["GET /runs?thraed=t", "thraed"],
  ["GET /runs?threads=t", "threads"],
  ["GET /runs?thread=a&threadId=b", "thread"],
  ["GET /schedules?tenant=acme", "tenant"],
  ["GET /runs?metadata.team=a", "metadata.team"],
  ["GET /runs?sinceMs=5", "sinceMs"],
  ["GET /runs/r/result?ouptut=false", "ouptut"],
  ["GET /threads?status=busy", "status"],
  ["GET /threads/t/history?after=c", "after"],
  ["GET /schedules?graph=g", "graph"],
  ["POST /runs/search?threadId=t", "threadId"],
  ["POST /runs?thread_id=t", "thread_id"],
  ["POST /runs?residency=eu", "residency"],
])("%s is rejected", async (line, field) => {
  expect(await send(line)).toMatchObject({ error: { code: "InvalidArgument", details: { field } } });
});

test("parameters are declared only for routes that exist", () => {
  expect(Object.values(operations).map(({ route }) => route)).toEqual(
    expect.arrayContaining(Object.keys(routeParameters)),
  );
});
