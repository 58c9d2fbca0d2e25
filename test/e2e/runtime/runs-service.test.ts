/** Tests the runs service on each runtime: server-sent events, cancellation on disconnect and gRPC. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { run } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";

test.each(runtimes())("$name serves runs to browsers and over gRPC", async ({ command }) => {
  const { cmd, args } = command([join(import.meta.dirname, "runs-service-child.ts")]);
  const { output, code } = await run(cmd, args, { timeoutMs: 60_000 });
  expect(output.trim().split("\n")).toEqual(["custom,updates,end", "cancelled", '{"name":"you","text":"hello you"}']);
  expect(code).toBe(0);
});
