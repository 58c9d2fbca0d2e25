/** `createApp` in real processes, which are killed and then sent no request. */
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { openStore } from "../../../../adapters/node/mod.ts";
import { root } from "../../../support/imports.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { type Child, run, type StartOptions, start } from "../../../support/process.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";
import { OtlpCollector } from "../../../support/telemetry/otlp-collector.ts";
import { until } from "../../../support/wait.ts";

const application = join(import.meta.dirname, "app-child.ts");
const orders = ["job", "agent", "sdk", "child"];
const node = runtimes().find(({ name }) => name === "node")!;
const stores = { SQLite: async () => `sqlite://${join(temporaryFolder(), "runs.db")}`, Postgres: createDatabase };

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-app-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

async function launch(runtime: Runtime, args: readonly string[], env: StartOptions["env"] = {}): Promise<Child> {
  const command = runtime.command(args);
  const child = await start(command.cmd, command.args, { env });
  onTestFinished(async () => void (await child.kill()));
  return child;
}

/** Starts one run of each kind, and resolves once each is in its second step. */
async function launchBusy(runtime: Runtime, store: string): Promise<Child> {
  const child = await launch(runtime, [application], {
    AGENTMATIC_STORE: store,
    ROLE: "busy",
    HANG: "1",
    NAP_MS: "3000",
  });
  for (const id of orders) await child.line(new RegExp(`^${id} shipping$`), { timeoutMs: 60_000 });
  return child;
}

async function expectFinishedOnce(store: string, children: readonly Child[]): Promise<void> {
  const saver = await openStore(store);
  onTestFinished(() => saver.close());
  await saver.setup();
  const lines = () => children.flatMap(({ output }) => output.split("\n"));
  const effects = [...orders.flatMap((id) => [`${id} charged`, `${id} shipped`]), "nap woke"];
  const isFinished = async () =>
    effects.every((effect) => lines().includes(effect)) &&
    (await saver.listRuns({ statuses: ["queued", "running"], limit: 1 })).length === 0;
  await until(isFinished, {
    what: () => `the runs to finish:\n${lines().join("\n")}`,
    everyMs: 100,
    timeoutMs: 60_000,
  });
  expect(await saver.listRuns({ statuses: ["failed", "dead", "cancelled"], limit: 1 })).toEqual([]);
  expect(
    lines()
      .filter((line) => effects.includes(line))
      .sort(),
  ).toEqual(effects.sort());
}

const matrix = runtimes().flatMap((runtime) =>
  Object.entries(stores).map(([store, create]) => ({ runtime, store, create })),
);

test.each(sampled(matrix, 2))(
  "start() finishes a killed process's runs on $runtime.name and $store",
  async ({ runtime, create }) => {
    const store = await create();
    const first = await launchBusy(runtime, store);
    await first.kill();
    await expectFinishedOnce(store, [first, await launch(runtime, [application], { AGENTMATIC_STORE: store })]);
  },
  180_000,
);

test("a running replica finishes a killed one's runs", async () => {
  const store = await createDatabase();
  const survivor = await launch(node, [application], { AGENTMATIC_STORE: store });
  await survivor.line(/^started$/, { timeoutMs: 60_000 });
  const victim = await launchBusy(node, store);
  await victim.kill();
  await expectFinishedOnce(store, [victim, survivor]);
}, 180_000);

test("a script outlasts a blocked node, exports its spans and exits", async () => {
  await using collector = await OtlpCollector.start();
  const { cmd, args } = node.command([application]);
  const env = { ROLE: "script", BLOCK_MS: "3500", OTEL_EXPORTER_OTLP_ENDPOINT: collector.url };
  const { code, output } = await run(cmd, args, { cwd: temporaryFolder(), env, timeoutMs: 120_000 });
  expect({ code, output }).toEqual({ code: 0, output: expect.stringContaining("finished, no handlers") });
  expect(output.match(/^blocking$/gm)).toEqual(["blocking"]);
  const spanNames = collector.spans.map(({ name }) => name);
  expect(spanNames).toEqual(expect.arrayContaining(["agentmatic.run.admit", "agentmatic.node.execute"]));
}, 180_000);

test("a separate worker loads the same module, whose app starts no worker there", async () => {
  const store = await stores.SQLite();
  const flags = ["--graphs", application, "--store", store, "--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
  const unused = join(temporaryFolder(), "missing", "runs.db");
  // The app would fail to open this store.
  const worker = await launch(node, [join(root, "bin/agentmatic-worker.ts"), ...flags], {
    AGENTMATIC_SQLITE_PATH: unused,
  });
  const { address } = await waitForWorker(worker, { timeoutMs: 60_000 });
  const { cmd, args } = node.command([application]);
  const env = { ROLE: "script", AGENTMATIC_STORE: store, AGENTMATIC_WORKERS: address };
  const { code, output } = await run(cmd, args, { env, timeoutMs: 120_000 });
  expect({ code, output }).toEqual({ code: 0, output: expect.not.stringContaining("child shipped") });
  expect(worker.output).toContain("child shipped");
  expect(existsSync(dirname(unused))).toBe(false);
}, 180_000);
