/** The log of an EU run on its page, in Chromium, with Postgres and workers in their own processes. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { ClusterConfig, dataApiOf, type RunsApi, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { openBrowser } from "../../support/browser.ts";
import { bundled } from "../../support/bundle.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { ConsolePage, desktop } from "./console-page.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Cannot connect to worker", "Run is waiting for a worker");

const region = "eu-central-1";
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));
let storeUrl: string;
let worker: { child: Child; address: string };
let runs: RunsApi;
let ui: ConsolePage;

async function startWorker(listen: string) {
  const [program, graphs] = ["bin/agentmatic-worker.ts", "test/e2e/console/logging-graphs.ts"].map(bundled);
  const args = [program!, "--graphs", graphs!, "--listen", listen, "--store", storeUrl, "--region", region];
  const child = stack.use(await start(process.execPath, [...args, "--metrics", "127.0.0.1:0"]));
  return { child, address: (await waitForWorker(child, { timeoutMs: 120_000 })).address };
}

beforeAll(async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  storeUrl = await createDatabase();
  const saver = closing(PostgresSaver.fromUrl(storeUrl, { region }));
  await saver.setup();
  worker = await startWorker("127.0.0.1:0");
  const config = closing(new ClusterConfig({ topology: "coordinator-worker", workers: [worker.address], region }));
  const coordinator = config.coordinator(saver);
  const server = closing(await serveRuns({ listen: "127.0.0.1:0", coordinator, console: true }));
  runs = coordinator.runs;
  const page = await closing(await openBrowser()).newPage({ viewport: desktop });
  ui = new ConsolePage(page, `http://${formatAddress(server.address)}/console`);
});
afterAll(() => stack.disposeAsync());
afterEach(async () => {
  expect(ui.errors.splice(0)).toEqual([]);
  expect(await ui.count("main b")).toBe(0);
});

const attempt = (number: number) => `.attempts > li:has(strong:text-is("Attempt ${number}"))`;
const row = (name: string) => `.waterfall-row:has(.name:text-is("${name}"))`;
const readMessages = (within: string) =>
  ui.page.evaluate(
    `[...document.querySelectorAll("${within} .log-lines .verbatim")].map((line) => line.firstChild.data)`,
  );

it("follows a workflow's log through a kill and a question, under each task and attempt", async () => {
  const { runId, threadId } = await runs.submit({ graph: "sync", input: "acme", context: { residency: "eu" } });
  await ui.open(`runs?id=${runId}`);
  await ui.see("Importing on worker 1", ".run-log");
  await worker.child.kill();
  expect(worker.child.output).not.toContain("vendor answered");
  worker = await startWorker(worker.address);
  await expect.poll(async () => (await runs.get(runId)).status, { timeout: 90_000 }).toBe("interrupted");
  await runs.resume({ threadId, answer: "yes" });
  await ui.see("The operator said yes", ".run-log");
  expect(await readMessages(".run-log")).toEqual([
    "Syncing",
    "The vendor answered <b>503</b>",
    "Fetched the rows",
    "Starting the import",
    "Importing on worker 1",
    expect.stringMatching(/^Importing on worker [2-9]$/),
    "The operator said yes",
  ]);

  for (const name of ["fetch", "import"]) await ui.page.click(row(name));
  await ui.see("The vendor answered", attempt(1));
  await ui.see("Fetched the rows", attempt(2));
  await ui.see("Importing on worker 1", `${attempt(1)}:has-text("Cut off")`);
  expect(await readMessages(".attempts")).toHaveLength(4);
  await ui.audit("run-log");

  await ui.page.selectOption("[name=level]", "warn");
  await ui.see("3 of 7 lines");
  await ui.page.click(".run-log");
  await ui.audit("run-log-card");
  await ui.fill({ logText: "VENDOR.example" });
  await ui.see("1 of 7 lines");
  expect(await readMessages(".run-log")).toEqual(["The vendor answered <b>503</b>"]);
  await expect(dataApiOf(runs).getLog({ runId, readerRegion: "us-east-1" })).rejects.toMatchObject({
    code: "ResidencyViolation",
  });
});

it("shows a graph's newest lines, and counts the dropped ones", async () => {
  const { runId } = await runs.submit({ graph: "report", input: { pages: 1_200 } });
  await ui.open(`runs?id=${runId}`);
  await ui.see("1,000 lines, 201 dropped");
  await ui.page.click('summary:text("1 log line")');
  await ui.see("The bucket is slow", "td.outcome");
  await ui.audit("graph-run-log");
});
