/** The requests that a wake-up leaves out must not strand a run. */
import { expect, test, vi } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { FailoverDetector } from "../../../../src/storage/checkpoint/read/failover-detector.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { inApp } from "../../../support/in-app.ts";
import { listSignalPayloads } from "../../../support/runs/signals.ts";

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

test("a signal is encrypted, and the commit that follows its delivery removes it", async () => {
  const inner = new MemorySaver();
  const send = vi.spyOn(inner.waits, "send");
  const saver = encrypted(inner, { keys: new KeyRing([{ id: "k1", key: new Uint8Array(32).map((_, at) => at) }]) });
  const job = workflow("job", (_: number, ctx) => ctx.waitForSignal("go"));
  const run = await (await inApp({ job }, saver)).graphs.job.submit(0);
  for await (const { status } of run.watch()) if (status === "interrupted") break;
  await run.signal("go", "paid");
  expect(await run.result()).toBe("paid");
  expect(new TextDecoder().decode(send.mock.calls[0]![0].data)).not.toContain("paid");
  expect(await listSignalPayloads(saver, run.id)).toEqual([]);
});
