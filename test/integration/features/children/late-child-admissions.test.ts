/** A process dies as soon as it has stored a child's run, and the parent was cancelled or deleted just before. */

import { expect, test } from "vitest";
import { CompiledGraph, entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { anyone } from "../../../../src/run/run-record.ts";
import type { Admission } from "../../../../src/run/store/run-store-interface.ts";
import { buildFailureEntry } from "../../../../src/scheduler/children/child-outcomes.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { ChildLog } from "../../../../src/storage/waits/children/child-log.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const parentRef = { threadId: "t", runId: "r" };

/** Savers from `open` hold back the child's admission until `proceed` resolves. */
function setUp() {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store });
  const executions: string[] = [];
  const [requested, proceed] = [Promise.withResolvers<Admission>(), Promise.withResolvers<void>()];
  const admitted = Promise.withResolvers<void>();
  const child = entrypoint("child", (input: string) => executions.push(input));
  const parent = entrypoint("parent", (_: unknown, ctx) => ctx.startChild(child, "personal data"));
  class SlowSaver extends MemorySaver {
    override async admit(admission: Admission) {
      if (!admission.spec.parent) return await super.admit(admission);
      requested.resolve(admission);
      await proceed.promise;
      return await super.admit(admission).finally(admitted.resolve);
    }
  }
  return { saver, open: () => new SlowSaver({ store }), parent, child, executions, requested, proceed, admitted };
}

/** Does what another supervisor does on finding that a cancelled child has no run. */
async function cancelChild(saver: MemorySaver): Promise<void> {
  const log = await ChildLog.read(saver, parentRef, systemPorts);
  const child = { index: 0, retries: 0 };
  const end = await buildFailureEntry(log, child, { code: "Cancelled", message: "the run was cancelled" });
  await log.append([{ type: "cancel", ...child, cause: "call" }, end]);
}

test.each([
  ["cancelled", "dies"],
  ["cancelled", "survives"],
  ["deleted", "dies"],
  ["deleted", "survives"],
])("a child that was %s never starts if its coordinator %s", async (withdrawal, fate) => {
  const { saver, open, parent, child, executions, requested, proceed, admitted } = setUp();
  const start = () => InProcessCluster.start([parent.plan, child.plan], { workers: 1, saver: open });
  await using cluster = await start();
  await using successor = await start();
  const service = new RunsService(cluster.coordinator);
  using _closing = { [Symbol.dispose]: () => service.close() };
  await cluster.bind(new CompiledGraph(parent.plan, {})).invoke({}, parentRef);
  const admission = await requested.promise;
  await (withdrawal === "deleted" ? deleteThread(saver, "t") : cancelChild(saver));

  if (fate === "dies") {
    await saver.admit({ ...admission, coordinator: anyone });
    await successor.coordinator.connect();
  } else {
    proceed.resolve();
    await admitted.promise;
  }
  const status = async () => (await saver.getRun(admission.spec.runId))?.state.status ?? "deleted";
  await until(async () => !["queued", "running"].includes(await status()), { what: "the child's end" });
  expect([await status(), executions]).toEqual([withdrawal, []]);
});

test("the next app deletes the child of a deleted parent", async () => {
  const { saver, open, parent, child, executions, requested, proceed } = setUp();
  // The timers that it leaves behind are then due at once.
  const clock = { monotonicMs: () => performance.now(), wallMs: () => Date.now() - 60_000 };
  const dying = await inApp({ parent, child }, open(), { ...systemPorts, clock });
  await dying.graphs.parent.invoke({}, parentRef);
  const admission = await requested.promise;
  await deleteThread(saver, "t");
  await saver.admit({ ...admission, coordinator: anyone });

  await inApp({ parent, child }, saver);
  await until(async () => (await saver.listRuns({ limit: 1 })).length === 0, { what: "the child's deletion" });
  proceed.resolve();
  expect(executions).toEqual([]);
});
