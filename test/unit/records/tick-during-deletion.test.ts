import { expect, test, vi } from "vitest";
import type { Saver } from "../../../src/mod.ts";
import { finishThreadDeletions, hasRunsOrState } from "../../../src/records/delete-thread.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { deleteThread, erase } from "../../../src/savers/mod.ts";
import { startCluster } from "../service/eu-cluster.ts";

/** Calls `meanwhile` after a tick has read its schedule and before its run is stored. */
async function tick(
  stack: AsyncDisposableStack,
  meanwhile: (saver: Saver, runs: RunsApi) => Promise<unknown>,
  threadId?: string,
) {
  const { saver, runs } = await startCluster(stack);
  const admitted = Promise.withResolvers<{ runId: string; threadId: string }>();
  vi.spyOn(saver, "admit").mockImplementationOnce(async (admission) => {
    await meanwhile(saver, runs);
    return await saver.admit(admission).finally(() => admitted.resolve(admission.spec));
  });
  await runs.putSchedule({
    scheduleId: "s",
    atMs: Date.now(),
    run: { graph: "g", context: { user: "mia" }, ...(threadId && { threadId }) },
  });
  return { saver, runs, ...(await admitted.promise) };
}

test.each<[string, (saver: Saver) => Promise<unknown>, string | undefined]>([
  ["deleted thread", (saver) => deleteThread(saver, "t"), "t"],
  ["erased person's thread", (saver) => erase(saver, { user: "mia" }), "t"],
  ["erased person's run", (saver) => erase(saver, { user: "mia" }), undefined],
])("a tick in flight does not bring back a %s", async (_, remove, named) => {
  await using stack = new AsyncDisposableStack();
  const { saver, threadId } = await tick(stack, remove, named);
  await expect.poll(() => hasRunsOrState(saver, threadId)).toBe(false);
  await finishThreadDeletions(saver, Date.now() + 2 * 3_600_000);
  expect(await saver.listDocuments({ prefix: "unscheduled/", limit: 1 })).toEqual([]);
});

test("a new thread with the deleted thread's ID keeps its work", async () => {
  await using stack = new AsyncDisposableStack();
  const reuse = async (saver: Saver, runs: RunsApi) => {
    await deleteThread(saver, "t");
    await runs.submit({ graph: "g", threadId: "t", runId: "new", input: { text: "kept" } });
  };
  const { runs, runId } = await tick(stack, reuse, "t");
  await runs.wait(runId);
  expect((await runs.wait("new")).output).toEqual({ text: "kept" });
});

test("deleting only the schedule lets its tick finish", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, runId } = await tick(stack, (_, runs) => runs.deleteSchedule("s"), "t");
  expect((await runs.wait(runId)).run.status).toBe("succeeded");
});
