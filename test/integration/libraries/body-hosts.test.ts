/** Real loggers, tracers and error reporters halt no run, and the libraries that replace globals work beside a workflow's body. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { type LoopbackService, startLoopbackService } from "../../support/network/loopback-service.ts";
import { start } from "../../support/process.ts";
import { requirePackages } from "../../support/tools.ts";
import { until } from "../../support/wait.ts";

/** Twice, a body gets the same values in its replay, and one that awaits a request halts. */
const results = [true, "FailedPrecondition", true, "FailedPrecondition"];

async function startHost(name: string, { url, echoPort }: LoopbackService) {
  const packages = requirePackages(name === "next" ? "backends" : "libraries");
  const args = [join(import.meta.dirname, "body-hosts-child.ts"), name, packages, url, String(echoPort)];
  return await start(process.execPath, args);
}

async function readResult(child: Awaited<ReturnType<typeof start>>): Promise<unknown> {
  await child.line(/^result: /, { timeoutMs: 100_000 });
  return JSON.parse(/^result: (.*)/m.exec(child.output)![1]!);
}

test.each(["pino", "winston", "sentry", "opentelemetry"])("%s sends from a body, and halts no run", async (name) => {
  using service = await startLoopbackService();
  await using child = await startHost(name, service);
  expect(await readResult(child)).toMatchObject({ results });
  await until(() => service.received.some((each) => each.includes("woken")), { what: "the body's last message" });
  if (name !== "opentelemetry") return;
  const ownSpans = [
    ...service.received
      .join()
      .matchAll(/"spanId":"(\w+)",(?:"parentSpanId":"\w+",)?"name":"(?!starting|pausing|woken)/g),
  ];
  expect(ownSpans.length).toBeGreaterThan(8);
  expect(new Set(ownSpans.map(([, id]) => id)).size).toBe(ownSpans.length);
});

test.each([
  ["sinon", [5_000, null, true]],
  ["node:test", [5_000, null, true]],
  ["next", [true, true]],
])("%s replaces globals beside bodies", async (name, host) => {
  using service = await startLoopbackService();
  await using child = await startHost(name, service);
  expect(await readResult(child)).toEqual({ results, host });
});
