/** The runs API refuses an option that it would ignore, in every operation and through every interface. */
import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { type Operation, type OperationName, operations } from "../../../../src/run/api/operations.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { collect } from "../../../support/collect.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { connectAs, tenantServerOptions } from "../../../support/runs/tenant-clients.ts";

async function setUp() {
  const app = await inApp({ echo: workflow("echo", async (text: string) => text) });
  const remote = connectAs(app.handler(tenantServerOptions), "token", "acme");
  return { local: app.runs, remote: remote.runs, send: remote.send };
}

/** Passes the options after the method's IDs, which for some is the place of their signal. */
async function callWith(runs: Required<RunsApi>, name: OperationName, options: object): Promise<unknown> {
  const { parameters, returns }: Operation = operations[name];
  const place = parameters.find((parameter) => !parameter.endsWith("Id"));
  const args = parameters.map((parameter) =>
    parameter === place ? options : parameter.endsWith("Id") ? "x" : undefined,
  );
  const result = Reflect.apply(runs[name], runs, args);
  return await (returns === "frame" ? collect(result) : result);
}

test.each(["local", "remote"] as const)("every operation of a %s API refuses an unknown option", async (kind) => {
  const runs = (await setUp())[kind];
  for (const name of Object.keys(operations) as OperationName[])
    await expect(callWith(runs, name, { colour: "red" }), name).rejects.toThrow(invalidField("colour", name));
  await expect(runs.searchRuns({ userId: "ada" } as never)).rejects.toThrow(
    invalidField("userId", "use user", "statuses", "errorGroup"),
  );
  await expect(runs.schedules(undefined, { colour: "red" } as never)).rejects.toThrow(invalidField("colour"));
});

test.each(["local", "remote"] as const)("a %s API refuses unknown nested options", async (kind) => {
  const runs = (await setUp())[kind];
  await runs.submit({ graph: "echo", runId: "x", input: "a" });
  const item = { namespace: ["a"], key: "b", value: {} };
  const cases: [OperationName, object, string][] = [
    ["submit", { graph: "echo", context: { org: "acme" } }, "context.org"],
    ["submit", { graph: "echo", context: { residency: { regions: ["eu"], zone: "eu" } } }, "context.residency.zone"],
    ["submit", { graph: "echo", settings: { patience: 1 } }, "settings.patience"],
    ["submit", { graph: "echo", settings: { budget: { dollars: 1 } } }, "budget.dollars"],
    ["signal", { threadId: "t", name: "go", context: { userId: "ada" } }, "context.userId"],
    ["putItem", { ...item, context: { tenantId: "acme" } }, "context.tenantId"],
    ["putSchedule", { scheduleId: "s", atMs: 1, run: { graph: "echo", colour: "red" } }, "run.colour"],
    ["searchItems", { filter: { size: { $like: 1 } } }, "filter.size.$like"],
    ["searchRuns", { filter: { user: "ada" } }, "filter"],
    ["retry", { from: { name: "a", step: 1 } }, "from.step"],
  ];
  for (const [name, options, field] of cases)
    await expect(callWith(runs, name, options), field).rejects.toThrow(invalidField(field));
});

test("the HTTP routes whose body is optional refuse unknown fields too", async () => {
  const { send } = await setUp();
  for (const route of ["POST /runs/x/retry", "POST /schedules/x/run", "POST /runs/search"])
    expect(await send(route, { colour: "red" }), route).toMatchObject({ status: 400 });
});

test("a response may name what it describes, but adds no other option and no filter", async () => {
  const { local: runs } = await setUp();
  const { run } = await runs.wait((await runs.submit({ graph: "echo", input: "a", context: { user: "ada" } })).runId);
  const { threadId } = run;
  expect(await runs.getState(await runs.getThread(run))).toMatchObject({ threadId });
  expect(await runs.getThread(await runs.fork(await runs.getState(run)))).toMatchObject({ status: "idle" });
  await runs.putItem({ namespace: ["a"], key: "b", value: {} });
  const item = (await runs.getItem({ namespace: ["a"], key: "b" }))!;
  await runs.putItem({ ...item, value: { n: 1 } });
  await expect(runs.putItem({ ...item, ttl: 1 } as never)).rejects.toThrow(invalidField("ttl"));
  await expect(runs.getState({ threadId, user: "bob" } as never)).rejects.toThrow(invalidField("user"));
  const again = { ...run, graph: "echo", runId: "again", input: "b" };
  await expect(runs.submit(again)).rejects.toThrow(invalidField("user", "use context.user"));
  await expect(runs.searchRuns(run as never)).rejects.toThrow(invalidField("runId"));
});
