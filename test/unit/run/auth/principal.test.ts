/** What the runs API hides from a principal, and the declarations that it is derived from. */
import { expect, expectTypeOf, test, vi } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { type OperationTable, operations } from "../../../../src/run/api/operations.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { restrictToPrincipal } from "../../../../src/run/auth/principal.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { RunService } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { collect } from "../../../support/collect.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

const cron = "0 0 1 1 *";

test("every method, RPC and route has a row in the table of operations", () => {
  expectTypeOf<keyof OperationTable>().toEqualTypeOf<keyof RunsApi>();
  expectTypeOf<Omit<OperationTable, "move">>().not.toExtend<OperationTable>();
  const rows = Object.values(operations);
  const routes = createRunsApp({} as RunsApi).routes.filter(({ method }) => method !== "ALL");
  expect(rows.flatMap(({ route }) => route ?? []).sort()).toEqual(
    routes.map(({ method, path }) => `${method} ${path}`).sort(),
  );
  expect([...rows.map(({ rpc }) => rpc), "Converse"].sort()).toEqual(RunService.methods.map(({ name }) => name).sort());
});

test("a tenant gets a failure's message, and only operators get its stack", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs } = await startCluster(stack);
  const acme = restrictToPrincipal(runs, { tenant: "acme" }, systemPorts.ids);
  for (const runId of ["first", "r"]) await acme.submit({ graph: "g", threadId: "t", runId, input: { text: runId } });
  const results = [
    await acme.wait("r"),
    acme.get("r"),
    acme.list(),
    acme.searchRuns!({}),
    acme.cancel("r"),
    collect(acme.join("r")),
  ];
  for (const result of await Promise.all(results)) {
    expect(JSON.stringify(result)).toContain("already set");
    expect(JSON.stringify(result)).not.toContain("eu-cluster.ts");
  }
  expect((await runs.get("acme/r")).error?.cause?.stack).toContain("eu-cluster.ts");
});

test("a tenant names its people but not another tenant, and loads only its own schedules", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack);
  const acme = restrictToPrincipal(runs, { tenant: "acme" }, systemPorts.ids);
  await acme.submit({ graph: "g", runId: "r", context: { caller: "ada", tenant: "birch" } });
  expect((await saver.getRun("acme/r"))?.spec).toMatchObject({ caller: "acme", tenant: "acme", user: "ada" });
  expect([await acme.list({ user: "ada" }), await acme.list({ user: "bob" })]).toMatchObject([
    { runs: [{ user: "ada" }] },
    { runs: [] },
  ]);
  for (const scheduleId of ["a/s", "acme/s", "birch/s"])
    await runs.putSchedule({ scheduleId, cron, run: { graph: "g" } });
  const listed = vi.spyOn(saver, "listDocuments");
  expect(await acme.schedules()).toMatchObject([{ scheduleId: "s" }]);
  const keys = listed.mock.settledResults.flatMap(({ value }) => value).map(({ key }) => key);
  expect(keys.filter((key) => key.startsWith("schedule/"))).toEqual(["schedule/acme/s"]);
});

test("remote callers see only the identity of a schedule's user, and cannot override contextOf", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack);
  const configurable = { langgraph_auth_user: { identity: "ada", token: "s3cret" } };
  const settings = { context: { ...configurable, __langgraph__: { configurable } } };
  await runs.putSchedule({ scheduleId: "s", cron, run: { graph: "g", settings } });
  const app = createRunsApp(runs, { contextOf: () => ({ user: "ada" }) });
  const listed = await (await app.request("/schedules")).text();
  expect([listed.includes('"ada"'), listed.includes("s3cret")]).toEqual([true, false]);
  const context = { caller: "acme", tenant: "acme", user: "bob" };
  await app.request("/runs", { method: "POST", body: JSON.stringify({ graph: "g", runId: "r", context }) });
  const { caller, tenant, user } = (await saver.getRun("r"))!.spec;
  expect([caller, tenant, user]).toEqual([undefined, undefined, "ada"]);
});
