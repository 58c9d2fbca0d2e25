/** The web console in Chromium, against a coordinator and two worker processes. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { ClusterConfig, Coordinator, runsFetch, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { listen } from "../../../adapters/host/server/rpc-server.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import type { SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { openBrowser } from "../../support/browser.ts";
import { bundled } from "../../support/bundle.ts";
import { start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { isLong } from "../../support/seed.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { ConsolePage } from "./console-page.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });
expectWarnings("Cannot connect to worker");

const tokenOf = (subject: string) => `${subject}-0123456789abcdef`;
const access = tokenAccess([
  { subject: "admin", token: tokenOf("admin"), actions: ["read", "run"] },
  { subject: "acme", token: tokenOf("acme"), actions: ["read"], tenant: "acme" },
]);
const question = { messages: [{ role: "user", content: "My order A-1042 arrived broken. Can I get my money back?" }] };
const folder = mkdtempSync(join(tmpdir(), "agentmatic-console-"));
const store = `sqlite://${folder}/runs.db?region=eu-west-1`;
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

let browser: Awaited<ReturnType<typeof openBrowser>>;
let workers: Awaited<ReturnType<typeof startWorker>>[];
let coordinator: Coordinator;
let origin: string;
let ui: ConsolePage;

async function startWorker(name: string, region: string) {
  const flags = [
    "--listen",
    "127.0.0.1:0",
    "--metrics",
    "127.0.0.1:0",
    "--name",
    name,
    "--region",
    region,
    "--slots",
    "8",
  ];
  const args = [
    bundled("bin/agentmatic-worker.ts"),
    ...flags,
    "--store",
    store,
    "--graphs",
    bundled("test/e2e/console/graphs.ts"),
  ];
  const child = stack.use(await start(process.execPath, args, { env: { CONSOLE_TEST_FOLDER: folder } }));
  const { address } = await waitForWorker(child, { timeoutMs: 120_000 });
  return { child, name, region, address: address! };
}

async function openConsole(url: string): Promise<ConsolePage> {
  const opened = new ConsolePage(await browser.newPage({ viewport: { width: 1440, height: 900 } }), url);
  await opened.open("runs");
  return opened;
}

async function execute(request: SubmitRequest): Promise<void> {
  await coordinator.runs.wait((await coordinator.runs.submit(request)).runId);
}

beforeAll(async () => {
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  expect(await buildConsole()).toMatchObject({ ok: true });
  const saver = closing(SqliteSaver.fromUrl(store));
  await saver.setup();
  workers = await Promise.all([startWorker("dublin-1", "eu-west-1"), startWorker("frankfurt-1", "eu-central-1")]);
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: workers.map(({ address }) => address),
    heartbeatTimeoutMs: 30_000,
    region: "eu-west-1",
  });
  coordinator = closing(new Coordinator({ config, saver }));
  const server = closing(await serveRuns({ listen: "127.0.0.1:0", coordinator, access, console: true }));
  origin = `http://${formatAddress(server.address)}`;
  browser = closing(await openBrowser());
  ui = await openConsole(`${origin}/console`);
  await ui.signIn(tokenOf("admin"));
});
afterAll(() => stack.disposeAsync());
afterEach(() => {
  expect(ui.errors.splice(0)).toEqual([]);
  expect(ui.requests.splice(0).filter((url) => !url.startsWith(origin))).toEqual([]);
});

it("finds a failed run, shows its stack and retries it", async () => {
  await execute({ graph: "claims", runId: "claim-2040", input: { fault: "throw" } });
  await execute({ graph: "countdown", metadata: { team: "billing" } });
  await ui.press("failed");
  await ui.see("The risk service answered 503", "tbody tr:only-child");
  await ui.page.click("a:text('claim-2040')");
  await ui.see("graphs.js", "pre");
  await ui.see("score_risk", ".graph-node.bad");
  await ui.audit("failed-run");
  await ui.open("runs?graph=claims");
  await ui.page.click("[aria-label='Select all']");
  await ui.press("Retry", "Retry 1 run");
  await ui.see("succeeded", "tbody");
});

it("approves a tool call with an edited input", async () => {
  await execute({ graph: "support", threadId: "customer-42", input: question });
  await ui.open("inbox");
  await ui.see("Approve refund?");
  await ui.audit("inbox");
  await ui.press("Edit");
  await ui.page.fill("[name=input]", '{ "order": "A-1042", "cents": "9,00" }');
  await ui.press("Approve with changes");
  await ui.see("input.cents");
  await ui.open("runs");
  await ui.see("Newest first");
  await ui.open("inbox");
  await ui.see("The last answer was rejected");
  await ui.press("Edit");
  await ui.page.fill("[name=input]", '{ "order": "A-1042", "cents": 5000 }');
  await ui.press("Approve with changes");
  await ui.page.waitForSelector(".empty");
  await ui.open("threads?id=customer-42");
  await ui.see("5000 cents refunded");
  await ui.see("idle", ".badge");
  await ui.audit("thread");
  await ui.open("runs?graph=support");
  await ui.page.click("tr:has-text('customer-42') a >> nth=0");
  await ui.see("Answered");
  await ui.see("Waiting");
});

it("forks a thread at an earlier checkpoint and edits the fork", async () => {
  await execute({ graph: "countdown", threadId: "original", input: { left: 3 } });
  await ui.open("threads?id=original");
  await ui.see("left: 0");
  await ui.page.click(".choices a:nth-child(3)");
  await ui.see("left: 2");
  await ui.press("Fork");
  await ui.page.fill("[name=newThreadId]", "copy ?#&/");
  await ui.press("Create fork");
  await ui.see("copy ?#&/", "h1");
  await ui.see("left: 2");
  await ui.press("Edit state");
  await ui.page.fill("textarea", '{ "left": 7 }');
  await ui.press("Save checkpoint");
  await ui.see("left: 7");
  expect((await coordinator.runs.getState({ threadId: "original" })).values).toEqual({ left: 0 });
});

it("chats with an agent in the playground", async () => {
  await ui.open("playground?graph=support");
  await ui.page.fill("[name=content]", question.messages[0]!.content);
  await ui.press("Send", "Approve");
  await ui.see("order A-1042", ".bubble strong");
  await ui.see("succeeded", ".badge");
  await ui.audit("playground");
});

it("answers a LangGraph.js interrupt, and keeps markup in its state as text", async () => {
  const markup = '<img src="/leak" onerror="alert(1)"><script>alert(1)</script>';
  await execute({ graph: "echo", threadId: "markup", input: { messages: [{ role: "user", content: markup }] } });
  await ui.open("threads?id=markup");
  await ui.page.selectOption("[name=mode]", "Text");
  await ui.page.fill("[name=text]", `See ![chart](/leak) [this](javascript:alert(1)) ${markup}`);
  await ui.press("Resume");
  await ui.see(markup, "[data-role=assistant]");
  expect(await ui.count(".message :is(img, script, a)")).toBe(0);
  await ui.see("idle", ".badge");
  await ui.page.click(".facts a.mono");
  await ui.see("reply", ".waterfall");
  await ui.see("reply", ".graph-node.good");
  await ui.see(markup, "ins");
  expect(ui.requests.filter((url) => url.includes("leak"))).toEqual([]);
});

it("creates, pauses and resumes a schedule, and asks before deleting it", async () => {
  await ui.open("schedules");
  await ui.press("New schedule");
  await ui.page.fill("[name=scheduleId]", "leap-day-audit");
  await ui.page.fill("[name=cron]", "0 7 29 2 *");
  await ui.fill({ context: '{ "plan": "pro" }' });
  await ui.audit("schedules");
  await ui.press("Create", "Pause", "Pause schedule");
  await ui.see("Paused");
  await ui.press("Resume", "Resume schedule");
  await ui.see("Pause", "td.narrow");
  await expect.poll(async () => (await coordinator.runs.schedules())[0]?.isPaused).toBeUndefined();
  await ui.press("Delete");
  expect(await coordinator.runs.schedules()).toMatchObject([{ run: { settings: { context: { plan: "pro" } } } }]);
  await ui.press("Delete schedule");
  await ui.page.waitForSelector(".empty");
});

it("shows a long run with a 5 MB state in few requests and elements", async () => {
  // Even one element per step would exceed the limit below.
  const steps = isLong ? 10_000 : 2_000;
  const input = { left: steps };
  await execute({ graph: "countdown", runId: "long", input, maxSteps: steps + 1, settings: { durability: "async" } });
  await ui.open("runs?id=long&tab=state");
  await ui.see(`${steps.toLocaleString("en-US")} steps`);
  await ui.page.click("summary:has-text('5,000 items')");
  await ui.see("5,000", "button");
  expect(await ui.count("*")).toBeLessThan(2_000);
  // The page keeps polling the run itself. The timeline and state of a run that has succeeded are read only once.
  await expect
    .poll(() => ui.requests.filter((url) => url.endsWith("/Get")).length, { timeout: 60_000 })
    .toBeGreaterThan(2);
  expect(ui.requests.filter((url) => /GetTimeline|GetState/.test(url))).toHaveLength(2);
});

it("lists workers, runs and threads in both themes", async () => {
  await ui.open("cluster");
  await ui.see("2 of 2 available");
  await ui.audit("cluster");
  await ui.press("Dark theme");
  for (const page of ["runs", "threads"]) {
    await ui.open(page);
    await ui.see(page, "h1");
    await ui.audit(page);
  }
  await ui.press("Light theme");
});

it("shows a hand-off live after a worker is killed", async () => {
  await coordinator.runs.submit({
    graph: "claims",
    runId: "claim-2041",
    input: { fault: "hang" },
    context: { residency: "eu" },
  });
  await ui.open("runs?id=claim-2041");
  await ui.see("assess", ".graph-node.pulsing");
  const victim = await vi.waitFor(() => {
    const pid = Number(readFileSync(join(folder, "hang"), "utf8"));
    return workers.find(({ child }) => child.pid === pid)!.child;
  }, 30_000);
  await victim.kill();
  await ui.see("succeeded", ".badge");
  await ui.see('"paid"', "ins");
  await ui.see("Cut off by a crash", "[data-kind=handoff]");
  for (const { name, region } of workers) await ui.see(`${name} ${region}`, "[data-kind=attempt]");
  await ui.see("1,624 in, 128 out");
  await ui.audit("graph-run");
  await ui.page.click("role=tab[name='residency']");
  await ui.page.waitForSelector(".notice.good");
  await ui.press("Dark theme");
  await ui.audit("residency");
});

it("gives a tenant only its own runs and its token's permissions", async () => {
  for (const caller of ["acme", "globex"])
    await execute({ graph: "countdown", runId: `${caller}/of-${caller}`, context: { caller } });
  const tenant = await openConsole(`${origin}/console/`);
  await tenant.see("Access token");
  await tenant.audit("sign-in");
  await tenant.signIn(tokenOf("acme"));
  await tenant.open("workflows");
  await tenant.page.click(".totals [data-measure=succeeded] .stat:text-is('1')");
  await tenant.see("of-acme", "tbody tr:only-child");
  await tenant.open("runs?id=globex/of-globex");
  await tenant.see("Not found", "[role=alert]");
  await tenant.open("cluster");
  await tenant.see("Not permitted", "[role=alert]");
  await tenant.open("threads?id=of-acme");
  await tenant.see("Checkpoints");
  expect(await tenant.count("h1 ~ .row button, .sidebar a:is([href*=cluster], [href*=playground])")).toBe(0);
});

it("works under a base path, and says when it is disconnected", async () => {
  const fallback = runsFetch(coordinator, { access: "open", basePath: "/api/agents", console: true });
  const { logger } = coordinator.ports;
  const server = closing(await listen({ address: { host: "127.0.0.1", port: 0 }, routes: () => {}, fallback, logger }));
  const url = `http://${formatAddress(server.address)}/api/agents/console`;
  expect((await fetch(url)).headers.get("content-security-policy")).toMatch(/^default-src 'none'; script-src 'self';/);
  const mounted = await openConsole(url);
  await mounted.open("cluster");
  await mounted.see("Throughput");
  await server.close();
  await mounted.see("Disconnected");
  await mounted.see("Throughput");
});
