/** Runs one test file with and without the package under each test runner. The run without it is the oracle. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { bundled } from "../../support/bundle.ts";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { requirePackages } from "../../support/tools.ts";

interface Runner {
  readonly name: string;
  readonly runtime?: RuntimeName;
  /** Defines `test`, unless the runner has it as a global. */
  readonly header?: string;
  args(): string[];
}

const timeoutMs = 180_000;
const file = "host.test.mjs";
const bug = "a bug of the application";
const jestConfig = JSON.stringify({ transform: {}, testMatch: ["**/*.test.mjs"] });
const runners: readonly Runner[] = [
  { name: "Vitest", args: () => [join(root, "node_modules/vitest/vitest.mjs"), "run", "--globals", "--testTimeout=0"] },
  {
    name: "Jest",
    args: () => [
      "--experimental-vm-modules",
      join(requirePackages("jest"), "jest/bin/jest.js"),
      ...["--runInBand", `--testTimeout=${timeoutMs}`, "--config", jestConfig],
    ],
  },
  { name: "node:test", header: 'import { test } from "node:test";', args: () => ["--test", file] },
  {
    name: "bun test",
    runtime: "bun",
    header: 'import { test } from "bun:test";',
    args: () => ["test", `--timeout=${timeoutMs}`],
  },
  { name: "deno test", runtime: "deno", header: "const { test } = Deno;", args: () => ["test", "--allow-all", file] },
];

const hostTest = `
import { writeFileSync } from "node:fs";
import process from "node:process";

function snapshot() {
  const owners = { "": globalThis, "process.": process, "Deno.": globalThis.Deno ?? {}, "Math.": Math, "crypto.": crypto };
  const members = Object.entries(owners).flatMap(([prefix, owner]) =>
    Object.getOwnPropertyNames(owner)
      .filter((name) => !/^(_|localStorage$|sessionStorage$|jupyter$)/.test(name) && typeof owner[name] === "function")
      .map((name) => [prefix + name, owner[name]]),
  );
  const events = process.eventNames().map((name) => [String(name), process.listenerCount(name)]);
  return new Map([...members, ...events]);
}

test("the application's test", async () => {
  const before = snapshot();
  if (process.env.GUEST) await (await import(process.env.GUEST)).useThePackage(process.env.AWAITS_LATE === "true");
  const after = snapshot();
  const names = [...new Set([...before.keys(), ...after.keys()])];
  writeFileSync("changes.json", JSON.stringify(names.filter((name) => before.get(name) !== after.get(name))));
});

test("other code forgets an await", async () => {
  if (process.env.BUG) void Promise.reject(new Error(process.env.BUG));
  for (let turn = 0; turn < 5; turn++) await new Promise((resolve) => setTimeout(resolve));
});`;

async function runHost({ runtime = "node", header = "", args }: Runner, env: Record<string, string>) {
  const cwd = createProject({ [file]: header + hostTest, "package.json": "{}" });
  const { cmd } = runtimes()
    .find(({ name }) => name === runtime)!
    .command([]);
  const { code, output } = await run(cmd, args(), { cwd, env: { ...env, NODE_OPTIONS: undefined }, timeoutMs });
  const readChanges = (): string[] => JSON.parse(readFileSync(join(cwd, "changes.json"), "utf8"));
  return { code, output, isReported: output.includes(bug), readChanges };
}

test.each(runners)(
  "under $name, the package changes no outcome, and only the globals and listeners that the manual lists",
  async (runner) => {
    // `bun test` fails a test for every rejection without a handler, and offers no hook.
    const guest = {
      GUEST: pathToFileURL(bundled("test/e2e/runtime/test-runners-guest.ts")).href,
      AWAITS_LATE: String(runner.runtime !== "bun"),
    };
    const passing = await runHost(runner, guest);
    expect(passing.code, passing.output).toBe(0);
    expect(passing.output).not.toMatch(/AgentmaticWarning|PromiseRejectionHandled|did not exit/);

    const [alone, withGuest] = [await runHost(runner, { BUG: bug }), await runHost(runner, { ...guest, BUG: bug })];
    expect(alone, alone.output).toMatchObject({ code: 1, isReported: true });
    expect(withGuest, withGuest.output).toMatchObject({ code: 1, isReported: true });

    const manual = readFileSync(join(root, "docs/reference/globals.md"), "utf8");
    const changes = passing.readChanges().filter((name) => !alone.readChanges().includes(name));
    expect(changes.filter((name) => !manual.includes(`\`${name}\``))).toEqual([]);
    if (runner.runtime !== "bun") expect(changes).not.toContain("unhandledRejection");
  },
  3 * timeoutMs,
);
