/** Follows the tutorial in a project created by `agentmatic init`. */

import { appendFileSync, mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { toolchains } from "../../../bin/init/toolchains.ts";
import { environment } from "../../../scripts/command.ts";
import type { Page } from "../../support/browser.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { type Runtime, type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";

const waitOptions = { timeoutMs: 90_000 };
const workerFile = "node_modules/agentmatic/dist/bin/agentmatic-worker.js";

/** Imitates a user's shell: the runtimes are on PATH, and variables from npm and the test store are removed. */
export function userEnv(): Record<string, string | undefined> {
  const names = Object.keys(process.env).filter((name) =>
    /^(npm_(config_(local_prefix|user_agent)|command)|INIT_CWD|DATABASE_URL|MODEL|OPENAI_\w+)$/.test(name),
  );
  return {
    PATH: environment().PATH,
    NO_COLOR: "1",
    DENO_NO_UPDATE_CHECK: "1",
    ...Object.fromEntries(names.map((name) => [name, undefined])),
  };
}

/** Runs a command line, which must succeed, and returns its output. */
export async function shell(cwd: string, line: string): Promise<string> {
  const { code, output } = await run("sh", ["-c", line], { cwd, env: userEnv(), timeoutMs: 500_000 });
  expect(code, output).toBe(0);
  return output;
}

/** Creates a project and links this checkout's dependencies. install.test.ts uses real package managers. */
export async function init({ name, command }: Runtime, ...flags: string[]): Promise<string> {
  const cwd = createProject();
  const { cmd, args } = command([join(root, "dist/bin/agentmatic.js"), "init", cwd, ...flags]);
  await shell(root, [cmd, ...args].map((word) => `'${word}'`).join(" "));
  mkdirSync(join(cwd, "node_modules"));
  for (const entry of readdirSync(join(root, "node_modules"))) {
    if (!entry.startsWith(".")) symlinkSync(join(root, "node_modules", entry), join(cwd, "node_modules", entry));
  }
  // Deno imports a workspace member from its own folder, so a copy would be loaded as a second package.
  await shell(cwd, `${name === "deno" ? "ln -s ../" : "cp -R "}vendor/agentmatic node_modules/`);
  linkPrograms(cwd);
  return cwd;
}

/** Makes the package's commands available to the project's scripts. */
export function linkPrograms(cwd: string): void {
  mkdirSync(join(cwd, "node_modules/.bin"));
  for (const name of ["agentmatic", "agentmatic-worker"])
    symlinkSync(`../agentmatic/dist/bin/${name}.js`, join(cwd, "node_modules/.bin", name));
}

async function launch(cwd: string, cmd: string, args: readonly string[]): Promise<Child> {
  const child = await start(cmd, args, { cwd, env: userEnv() });
  onTestFinished(async () => void (await child.kill()));
  return child;
}

export function configure(cwd: string, ...lines: string[]): void {
  appendFileSync(join(cwd, ".env"), `${lines.join("\n")}\n`);
}

/** Runs the project's start or dev script, and returns the process with the URL that it prints. */
export async function startApplication(
  cwd: string,
  runtime: RuntimeName,
  port = 0,
  script: "start" | "dev" = "start",
): Promise<{ url: string; backend: Child }> {
  configure(cwd, `APP_PORT=${port}`);
  const backend = await launch(cwd, "sh", ["-c", `exec ${toolchains[runtime].scripts[script]}`]);
  const [, url] = await backend.line(/Listening on (http\S+)/, waitOptions);
  return { url: url!, backend };
}

/** Starts a worker on Node, and makes the backend use it. */
export async function startWorker(cwd: string): Promise<Child> {
  const worker = await launch(cwd, "node", [workerFile, "--listen", "0"]);
  configure(cwd, `AGENTMATIC_WORKERS=${(await waitForWorker(worker, waitOptions)).address}`);
  return worker;
}

/** Starts the backend and returns a function that posts to one of its threads. */
export async function startBackend(cwd: string, runtime: RuntimeName) {
  const { url } = await startApplication(cwd, runtime);
  return async (route: string, body: object): Promise<unknown> => {
    const response = await fetch(`${url}threads/42/${route}`, { method: "POST", body: JSON.stringify(body) });
    return await response.json();
  };
}

/** Expects `restarted` to finish the refund that `killed` began. It watches the store, so the server gets no request. */
export async function expectRefundToResume(cwd: string, killed: Child, restarted: Child): Promise<void> {
  const keysOf = ({ output }: Child) => [...output.matchAll(/with key (\S+)/g)].map(([, key]) => key);
  await restarted.line(/with key/, waitOptions);
  const store = new SqliteSaver({ path: join(cwd, "agentmatic.db") });
  try {
    await store.setup();
    const statuses = async () =>
      (await store.listRuns({ limit: 10 }))
        .filter(({ spec }) => spec.graph.name === "support")
        .map(({ state }) => state.status)
        .sort();
    await until(async () => (await statuses()).includes("succeeded"), { what: "the refund", ...waitOptions });
    expect(await statuses()).toEqual(["succeeded"]);
  } finally {
    await store.close();
  }
  expect(keysOf(restarted)).toEqual(keysOf(killed));
}

/** Expects a chat page not to scroll, and to leave half of its height to the messages. */
export async function expectToFitWindow(page: Page, screenshotName: string): Promise<void> {
  const folder = process.env.AGENTMATIC_TEST_SCREENSHOTS;
  if (folder) await page.screenshot({ path: join(folder, `${screenshotName}.png`) });
  const layout = await page.evaluate(`({
    fitsWidth: document.documentElement.scrollWidth <= innerWidth,
    fitsHeight: document.documentElement.scrollHeight <= innerHeight,
    hasRoom: document.querySelector("main").clientHeight >= innerHeight / 2,
  })`);
  expect(layout).toEqual({ fitsWidth: true, fitsHeight: true, hasRoom: true });
}

/** Approves a refund on two EU workers with an encrypted store, and kills the worker that is making it. */
export async function expectRefundToSurviveKill(cwd: string, runtime: RuntimeName): Promise<void> {
  configure(cwd, `DATABASE_URL=${await createDatabase()}`, "AGENTMATIC_STORE_REGION=eu-west-1");
  configure(cwd, "AGENTMATIC_REGION=eu-west-1", "AGENTMATIC_RESIDENCY=eu", "REFUND_DELAY_MS=600000");
  configure(cwd, `AGENTMATIC_ENCRYPTION_KEYS=k1:${Buffer.alloc(32, "key").toString("base64")}`);
  const { cmd, args } = runtimes()
    .find(({ name }) => name === runtime)!
    .command([workerFile, "--listen"]);
  const first = await launch(cwd, cmd, [...args, "0"]);
  const { address: firstAddress } = await waitForWorker(first, waitOptions);
  const secondAddress = `127.0.0.1:${await freePort()}`;
  configure(cwd, `AGENTMATIC_WORKERS=${firstAddress},${secondAddress}`);
  const post = await startBackend(cwd, runtime);
  expect(await post("messages", { text: "Refund order 7" })).toMatchObject({ approvals: [{ tool: "refund" }] });

  const reply = post("approval", { approved: true });
  const [, key] = await first.line(/with key (\S+)/, waitOptions);
  // Only the second worker can finish the refund, so the kill cannot come too late.
  configure(cwd, "REFUND_DELAY_MS=0");
  const second = await launch(cwd, cmd, [...args, secondAddress]);
  await waitForWorker(second, waitOptions);
  await first.kill();
  expect(await reply).toEqual({ text: "Order 7 is refunded.", approvals: [] });
  expect((await second.line(/with key (\S+)/))[1]).toBe(key);
  const audit = await shell(cwd, "node node_modules/agentmatic/dist/bin/agentmatic.js audit --since 1h");
  expect(audit).toContain("eu-west-1");
  expect(audit).toContain("pinned");
}
