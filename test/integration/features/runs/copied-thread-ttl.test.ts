/** A fork or an import keeps its source's TTL, which starts again with the copy. */
import { expect, test } from "vitest";
import { MemorySaver, type Ports, workflow } from "../../../../src/mod.ts";
import { createThreadRecord, loadThreadRecord, ttlKey } from "../../../../src/run/store/thread-record.ts";
import { exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

const minuteMs = 60_000;

test.each(["fork", "import"])("a copy by %s expires a whole TTL after it was made", async (kind) => {
  const clock = virtualPorts();
  // An app runs its periodic jobs only on timers that it takes for real ones.
  const ports: Ports = { ...clock, timers: { after: (delayMs, run) => clock.timers.after(delayMs, run) } };
  const saver = new MemorySaver();
  const app = await clock.settle(inApp({ echo: workflow("echo", (text: string) => text) }, saver, ports));
  await clock.settle(app.graphs.echo.invoke("Hi", { threadId: "source" }));
  const metadata = { [ttlKey]: { strategy: "delete", ttlMs: 1.5 * minuteMs } };
  await createThreadRecord(saver, "source", { metadata, createdAtMs: 0, updatedAtMs: 0 }, "v1");

  if (kind === "fork") await clock.settle(app.runs.fork({ threadId: "source", newThreadId: "copy" }));
  else await clock.settle(importThread(saver, exportThread(saver, "source"), { threadId: "copy", ports }));
  await clock.advance(1.25 * minuteMs);
  expect(await loadThreadRecord(saver, "copy")).toMatchObject({ metadata });
  await clock.advance(1.5 * minuteMs);
  expect(await loadThreadRecord(saver, "copy")).toBeUndefined();
  expect(await saver.get("copy", "")).toBeUndefined();
  expect(await saver.listDocuments({ prefix: "due/", limit: 10 })).toEqual([]);
});
