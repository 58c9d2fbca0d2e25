/** The requests that a wake-up leaves out must not strand a run. */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { FailoverDetector } from "../../../../src/storage/checkpoint/read/failover-detector.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { SignalInbox } from "../../../../src/storage/waits/signal-inbox.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { inApp } from "../../../support/in-app.ts";
import { createProject } from "../../../support/project.ts";

const listTimers = (saver: Saver) => saver.listDocuments({ prefix: "timer/", limit: 10 });

test("a store is in doubt if it cannot name its incarnation, and for ten minutes after a change", async () => {
  const ports = virtualPorts();
  const readIncarnation = vi.fn(async () => "a");
  const detector = new FailoverDetector(overrideMethods<Saver>(new MemorySaver(), { readIncarnation }), ports.clock);
  expect(await detector.mayHaveLostWrites()).toBe(false);
  readIncarnation.mockRejectedValueOnce(new Error("outage"));
  expect(await detector.mayHaveLostWrites()).toBe(true);
  readIncarnation.mockResolvedValue("b");
  expect(await detector.mayHaveLostWrites()).toBe(true);
  await ports.advance(599_999);
  expect(await detector.mayHaveLostWrites()).toBe(true);
  await ports.advance(1);
  expect(await detector.mayHaveLostWrites()).toBe(false);
  expect(await new FailoverDetector(new MemorySaver(), ports.clock).mayHaveLostWrites()).toBe(true);
});

test.each([
  ["looks at a paused run again if the incarnation has changed", "b", 1],
  ["leaves it to the scan otherwise", "a", 0],
])("a coordinator %s", async (_, incarnation, restoredCount) => {
  const ports = virtualPorts();
  const readIncarnation = vi.fn(async () => "a");
  const saver = overrideMethods<Saver>(new MemorySaver(), { readIncarnation });
  const job = workflow("job", (_: number, ctx) => ctx.sleep(60_000));
  await (await inApp({ job }, saver, ports)).graphs.job.submit(0);
  await ports.advance(500);
  const [timer] = await listTimers(saver);
  await saver.deleteDocument(timer!.key, timer!.version);
  readIncarnation.mockResolvedValue(incarnation);
  await ports.advance(2_000);
  expect(await listTimers(saver)).toHaveLength(restoredCount);
});

test.each([
  ["cannot wake the run", async () => false],
  ["fails to wake it", () => Promise.reject(new Error("outage"))],
  ["has admitted a wake run that a failover then loses", async () => true],
])("a signal's sender stores a timer if it %s", async (_, fire) => {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const job = workflow("job", (_: number, ctx) => ctx.waitForSignal("go"));
  const app = await inApp({ job }, saver, ports);
  await app.graphs.job.submit(0, { runId: "r" });
  await ports.advance(2_000);
  const receipt = await sendSignal(saver, { threadId: "r", name: "go", payload: 1, options: {} }, ports, fire);
  expect(receipt).toEqual({ duplicate: false, runId: "r" });
  expect(await listTimers(saver)).toHaveLength(1);
});

test("a delayed run that is cancelled after a crash in its first task is cleaned up", async () => {
  const [ports, saver, effects] = [virtualPorts(), new MemorySaver(), [] as string[]];
  const job = workflow({ name: "job", cleanup: () => void effects.push("release") }, (_: number, ctx) =>
    ctx.task("reserve", () => new Promise(() => effects.push("reserve"))),
  );
  const first = await inApp({ job }, saver, ports);
  await first.graphs.job.submit(0, { runId: "r", delayMs: 2_000 });
  await ports.advance(3_000);
  await ports.settle(first.close({ drainMs: 0 }));
  await ports.settle((await inApp({ job }, saver, ports, { background: false })).runs.cancel("r"));
  await inApp({ job }, saver, ports);
  await ports.advance(60_000);
  expect(effects).toEqual(["reserve", "release"]);
});

test("the documents in a fenced write are encrypted", async () => {
  const inner = new SqliteSaver({ path: join(createProject(), "store.db") });
  onTestFinished(() => inner.close());
  await inner.setup();
  const spies = [vi.spyOn(inner, "commit"), vi.spyOn(inner, "putWrites")] as const;
  const saver = encrypted(inner, { keys: new KeyRing([{ id: "k1", key: new Uint8Array(32).map((_, at) => at) }]) });
  const job = workflow("job", (_: number, ctx) => ctx.waitForSignal("go"));
  const run = await (await inApp({ job }, saver)).graphs.job.submit(0);
  for await (const { status } of run.watch()) if (status === "interrupted") break;
  await run.signal("go", "paid");
  expect(await run.result()).toBe("paid");
  const timers = spies[0].mock.calls.flatMap(([batch]) => batch.flatMap(({ newDocuments = [] }) => newDocuments));
  const inboxes = spies[1].mock.calls.flatMap(([batch]) =>
    batch.flatMap(({ replaceDocument = [] }) => replaceDocument),
  );
  expect([timers.length, inboxes.length]).toEqual([1, 1]);
  for (const { value } of [...timers, ...inboxes]) expect(new TextDecoder().decode(value)).not.toContain("format");
  expect(await new SignalInbox(saver, run.id, systemPorts).list()).toEqual([]);
});
