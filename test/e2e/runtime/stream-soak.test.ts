/**
 * Checks that no kind of stream keeps its request in memory. `AGENTMATIC_TEST_SOAK` sets the streams per kind. Use at
 * least 24, because Bun's heap varies by a few megabytes.
 */
import { join } from "node:path";
import { expect, test } from "vitest";
import { run } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";
import { isLong, sampled } from "../../support/seed.ts";

const streams = process.env.AGENTMATIC_TEST_SOAK ?? (isLong ? "300" : undefined);
const requestKib = 600;
const timeoutMs = 1_800_000;
const gcFlags: Record<string, string[]> = { node: ["--expose-gc"], deno: ["--v8-flags=--expose-gc"], bun: [] };

test.runIf(streams).each(isLong ? sampled(runtimes()) : runtimes())(
  "$name releases finished and abandoned streams",
  async ({ name, command }) => {
    const child = join(import.meta.dirname, "stream-soak-child.ts");
    const { cmd, args } = command([...gcFlags[name]!, child, streams!, String(requestKib)]);
    const { output, code } = await run(cmd, args, { timeoutMs });
    expect(code, output).toBe(0);
    const results: { keptKib: number; keptRequests: number }[] = JSON.parse(output.trim().split("\n").at(-1)!);
    expect(results).toHaveLength(20);
    // The store and the replay buffers grow a little with each run, and a connection may remember its last request.
    expect(results.filter(({ keptKib, keptRequests }) => keptKib > requestKib / 2 || keptRequests > 3)).toEqual([]);
  },
  timeoutMs,
);
