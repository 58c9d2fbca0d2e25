/**
 * Runs the core's unit tests on Deno and Bun. Outside a long run, a third of the engine and lower layers runs, on one runtime.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { expect, test } from "vitest";
import { run } from "../../support/process.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { isLong, sampled } from "../../support/seed.ts";

const root = join(import.meta.dirname, "../../..");
const vitest = join(root, "node_modules", "vitest", "vitest.mjs");
const lowerLayers = ["engine", "storage/checkpoint"];
const upperLayers = [
  ...["sdk/agent", "sdk/state-graph", "sdk/functional", "server/runs-service", "scheduler"],
  ...["cluster/coordinator", "cluster/peer", "cluster/placement", "cluster/raft", "cluster/worker"],
  ...["storage/retention", "storage/saver-wrappers", "storage/transfer"],
];
const folders = [...lowerLayers, ...(isLong ? upperLayers : [])].map((folder) => join("test", "unit", folder));

/** Flags that vitest needs on each runtime. */
const flags: Readonly<Partial<Record<RuntimeName, readonly string[]>>> = { bun: ["--pool=threads"] };

test.each(sampled(runtimes().filter(({ name }) => name !== "node")))(
  "the core unit tests pass on $name",
  async ({ name, command }) => {
    for (const folder of folders) expect(existsSync(join(root, folder)), folder).toBe(true);
    const { cmd, args } = command([
      vitest,
      "run",
      "--reporter=dot",
      "--maxWorkers=1",
      ...(flags[name] ?? []),
      ...(isLong ? [] : ["--exclude=test/unit/engine/{local,picture}/**", "--shard=1/3"]),
      ...folders,
    ]);
    // Without --bun, Bun would delegate to Node.
    const forced = name === "bun" ? ["--bun", ...args] : args;
    // The nested vitest run must not inherit this run's variables.
    const env = Object.fromEntries(
      Object.keys(process.env).map((key) => [key, /^VITEST/.test(key) ? undefined : process.env[key]]),
    );
    const { code, output } = await run(cmd, forced, {
      cwd: root,
      env: { ...env, AGENTMATIC_TEST_TIER: "without-tools" },
      timeoutMs: 600_000,
    });
    const plain = stripVTControlCharacters(output);
    expect(code, plain.slice(-5_000)).toBe(0);
    const [, passed = "0"] = /Tests {2}(\d+) passed/.exec(plain) ?? [];
    console.info(`${passed} tests on ${name}`);
    expect(Number(passed)).toBeGreaterThan(isLong ? 400 : 130);
  },
  620_000,
);
