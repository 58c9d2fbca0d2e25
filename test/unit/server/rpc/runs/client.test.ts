import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { systemPorts } from "../../../../../src/ports.ts";
import { DocumentCollection } from "../../../../../src/scheduler/documents/document-collection.ts";
import { runClient } from "../../../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../../../src/server/rpc/runs/routes.ts";
import { startCluster } from "../../runs-service/eu-cluster.ts";

async function connect(stack: AsyncDisposableStack) {
  const { runs, saver } = await startCluster(stack);
  return { saver, client: runClient(createRouterTransport(runRoutes(runs))) };
}

test.each(["whenBusy", "events", "statuses", "onDisconnect"] as const)(
  "rejects a misspelt value of %s",
  async (field) => {
    await using stack = new AsyncDisposableStack();
    const { client } = await connect(stack);
    const typo = "typo" as never;
    const calls = {
      whenBusy: () => client.submit({ graph: "g", whenBusy: typo }),
      events: () => client.submit({ graph: "g", events: [typo] }),
      statuses: () => client.list({ statuses: [typo] }),
      onDisconnect: () => client.wait("r", { onDisconnect: typo }),
    };
    await expect(calls[field]()).rejects.toMatchObject({ code: "InvalidArgument", details: { field } });
  },
);

test.each([
  { name: "deeply nested input", input: JSON.parse(`${"[".repeat(40)}${"]".repeat(40)}`) },
  { name: "a negative maxSteps", maxSteps: -1 },
  { name: "an unknown whenBusy", whenBusy: "wait" },
])("lists all schedules although one has $name", async ({ name: _name, ...fields }) => {
  await using stack = new AsyncDisposableStack();
  const { client, saver } = await connect(stack);
  const good = await client.putSchedule({
    scheduleId: "b",
    cron: "0 0 1 1 *",
    run: { graph: "g", input: { text: "" } },
  });
  const stored = { ...good, scheduleId: "a", run: { graph: "g", ...fields } };
  await new DocumentCollection(saver, systemPorts, "schedule").put("a", stored, null);
  expect(await client.schedules()).toMatchObject([
    { scheduleId: "a", run: { graph: "g" }, problem: expect.any(String) },
    good,
  ]);
});
