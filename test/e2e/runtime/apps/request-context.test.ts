/** Runs and callbacks see no request's async context, even if a request has imported the package and started everything. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { run } from "../../../support/process.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";

/** This is how Node 22 implements `AsyncLocalStorage`. */
const nodeWithHooks = {
  name: "node without context frames",
  command: (args) => ({ cmd: process.execPath, args: ["--no-async-context-frame", ...args] }),
} satisfies Pick<Runtime, "command"> & { name: string };
const hasContextFrames = Number.parseInt(process.versions.node, 10) >= 24;
const cases = [...runtimes(), ...(hasContextFrames ? [nodeWithHooks] : [])].flatMap((runtime, row) =>
  // Most applications run on Node, so it gets every mode.
  sampled(["in-process", "workers", "cluster"], runtime.name === "node" ? 3 : 1, row).map((mode) => ({
    ...runtime,
    mode,
  })),
);

test.each(cases)("on $name, with $mode", { timeout: 120_000 }, async ({ command, mode }) => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-request-context-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const { cmd, args } = command([join(import.meta.dirname, "request-context-child.ts"), mode, folder]);
  const { output } = await run(cmd, args, { timeoutMs: 100_000 });
  expect(output).toMatch(/^seen: /m);
  expect(JSON.parse(/^seen: (.*)/m.exec(output)![1]!)).toEqual({
    task: ["nobody"],
    child: ["nobody"],
    "after a sleep": ["nobody"],
    cleanup: ["nobody"],
    schedule: ["nobody"],
    onRunEnd: ["nobody"],
    "caller acme": ["acme"],
    "caller globex": ["globex"],
  });
});
