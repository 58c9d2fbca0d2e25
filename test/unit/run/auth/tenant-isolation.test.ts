import { expect, test } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { createFailoverRuns } from "../../../../src/server/rpc/runs/failover-runs-client.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

test.each([{ threadId: 42 }, { threadId: null }, { threadId: ["t"] }, { runId: 42 }])(
  "rejects %j as invalid",
  async (ids) => {
    await using stack = new AsyncDisposableStack();
    const runs = scopeRunsToTenant((await startCluster(stack)).runs, "acme", systemPorts.ids);
    await expect(runs.submit({ graph: "g", ...ids } as never)).rejects.toMatchObject({ code: "InvalidArgument" });
  },
);

test("a tenant deletes a schedule through the failover client", async () => {
  await using stack = new AsyncDisposableStack();
  const runs = createFailoverRuns(
    [scopeRunsToTenant((await startCluster(stack)).runs, "acme", systemPorts.ids)],
    systemPorts,
  );
  await runs.putSchedule({ scheduleId: "s", cron: "0 0 1 1 *", run: { graph: "g" } });
  await runs.deleteSchedule("s");
  expect(await runs.schedules()).toEqual([]);
});

test("forks and retries of the longest IDs stay in the tenant's namespace", async () => {
  await using stack = new AsyncDisposableStack();
  const runs = scopeRunsToTenant((await startCluster(stack)).runs, "acme", systemPorts.ids);
  const longId = "é".repeat(125);
  await runs.submit({ graph: "g", runId: "t", input: { text: "first" } });
  await runs.wait("t");
  expect(await runs.fork({ threadId: "t", newThreadId: longId })).toMatchObject({ threadId: longId });
  await runs.submit({ graph: "g", threadId: "t", runId: longId, input: { text: "second" } });
  expect((await runs.wait(longId)).run.status).toBe("failed");
  const { runId } = await runs.retry(longId);
  expect(await runs.get(runId)).toMatchObject({ threadId: "t" });
  expect(await runs.retry(longId)).toMatchObject({ runId });
});

test("a tenant that passes a run ID as a thread is told its own ID of that thread", async () => {
  await using stack = new AsyncDisposableStack();
  const runs = scopeRunsToTenant((await startCluster(stack)).runs, "acme", systemPorts.ids);
  await runs.submit({ graph: "g", threadId: "t", runId: "r", input: { text: "first" } });
  await expect(runs.resume({ threadId: "r", answer: true })).rejects.toThrow('pass "t"');
});
