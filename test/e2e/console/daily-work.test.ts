/** What support staff see in the console's lists and timelines, in Chromium, against a worker in this process. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { ClusterConfig, Coordinator, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { Agent, tool } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { scopeRunsToTenant } from "../../../src/run/auth/tenant-isolation.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { openBrowser } from "../../support/browser.ts";
import { ConsolePage, desktop } from "./console-page.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 300_000 });

const region = "eu-west-1";
const markup = "<b>broken</b>";
const model = (...script: Parameters<typeof scriptedModel>[0] & unknown[]) =>
  scriptedModel(script, { delayMs: 60, chunkChars: 50, usage: { inputTokens: 800, outputTokens: 50 } });
const findOrder = tool({
  name: "find_order",
  description: "Finds an order",
  input: z.object({ order: z.string() }),
  execute: ({ order }) => ({ item: order === "A-1042" ? "teapot" : "kettle", status: "delivered" }),
});
const refund = tool({
  name: "refund",
  description: "Refunds an order",
  input: z.object({ order: z.string(), reason: z.string(), method: z.string().default("store credit") }),
  approver: "staff",
  execute: ({ method }) => `Refunded as ${method}`,
});
const lookups = ["A-1042", "A-1043"].map((order) => toolCall("find_order", { order }));
const support = Agent.builder("support")
  .llm(model(lookups, toolCall("refund", { order: "A-1042", reason: markup }), "I have refunded the teapot."), {
    region,
  })
  .price({ inputPerMillion: 2, outputPerMillion: 8 })
  .tools([findOrder, refund])
  .build();
const tracker = Agent.builder("tracker").llm(model("The parcel is in Leipzig.")).build();
const concierge = Agent.builder("concierge")
  .llm(model(toolCall("tracker", { task: "Find parcel 77" }), "I am looking into it.", "It will arrive tomorrow."))
  .tools([tracker.asTool({ description: "Tracks a parcel", runAs: "background" })])
  .build();

const tokenOf = (subject: string) => `${subject}-0123456789abcdef`;
const access = tokenAccess([
  { subject: "staff", token: tokenOf("staff"), actions: ["read", "run"], tenant: "acme" },
  { subject: "abroad", token: tokenOf("abroad"), actions: ["read"], tenant: "acme", residency: ["us-east-1"] },
]);
const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

let acme: RunsApi;
let ui: ConsolePage;
let abroad: ConsolePage;

async function ask(runs: RunsApi, graph: string, user: string, content: string, residency?: string): Promise<void> {
  const ids = { runId: `turn-${user}`, threadId: `chat-${user}` };
  await runs.submit({ graph, ...ids, input: { messages: [{ role: "user", content }] }, context: { user, residency } });
  await runs.wait(ids.runId);
}

async function auditBothThemes(name: string): Promise<void> {
  await ui.audit(name);
  await ui.press("Dark theme");
  await ui.audit(`${name}-dark`);
  await ui.press("Light theme");
}

beforeAll(async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-console-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const listen = "127.0.0.1:0";
  const saver = closing(SqliteSaver.fromUrl(`sqlite://${folder}/runs.db?region=${region}`));
  await saver.setup();
  const graphs = [support, concierge, tracker];
  const worker = closing(await serveWorker({ listen, name: "dublin-1", region, store: saver, graphs, drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, heartbeatTimeoutMs: 600_000, region });
  const coordinator = closing(new Coordinator({ config, saver }));
  const server = closing(await serveRuns({ listen, coordinator, access, console: true }));
  acme = scopeRunsToTenant(coordinator.runs, "acme", systemPorts.ids);
  await ask(scopeRunsToTenant(coordinator.runs, "globex", systemPorts.ids), "support", "mia", "A secret of Globex");
  await ask(acme, "support", "noah", "The lid of my teapot is missing.");
  await ask(acme, "support", "mia", `My order A-1042 arrived ${markup}. Can I get my money back?`, "eu");
  await ask(acme, "concierge", "lena", "Where is my parcel?");
  const browser = closing(await openBrowser());
  const signIn = async (subject: string) => {
    const page = new ConsolePage(
      await browser.newPage({ viewport: desktop }),
      `http://${formatAddress(server.address)}/console`,
    );
    await page.open("memory");
    await page.signIn(tokenOf(subject));
    return page;
  };
  [ui, abroad] = [await signIn("staff"), await signIn("abroad")];
});
afterAll(() => stack.disposeAsync());
afterEach(async () => {
  expect([ui, abroad].flatMap(({ errors }) => errors.splice(0))).toEqual([]);
  expect(await ui.count("main b")).toBe(0);
});

it("counts and describes the approvals that a token may read, with their defaults", async () => {
  await ui.page.waitForSelector(".sidebar .count:text-is('2')");
  await ui.open("inbox?thread=chat-mia");
  await ui.see(`reason: "${markup}", method: "store credit"`, ".inbox-list a:has-text('chat-mia')");
  await ui.see("refund", ".inbox-list strong");
  await ui.see('method: "store credit"', ".card:has(h2:text('Approve refund?'))");
  await auditBothThemes("inbox-defaults");
  // Other releases recognize a request for staff by exactly these fields.
  const [request] = (await acme.getState({ threadId: "chat-mia" })).interrupts;
  expect(Object.keys(request!.value as object).sort()).toEqual(["approver", "input", "tool", "toolCallId", "type"]);
  await abroad.open("inbox");
  await abroad.page.waitForSelector(".sidebar .count:text-is('1')");
  await abroad.see("chat-noah", ".inbox-list a:only-child");
});

it("shortens a long wait, and shows the selected tool call beside the timeline", async () => {
  {
    using _clock = vi.spyOn(systemPorts.clock, "wallMs").mockImplementation(() => Date.now() + 120_000);
    await ui.open("inbox?thread=chat-mia");
    await ui.press("Approve");
    await vi.waitFor(async () => expect((await acme.get("turn-mia")).status).toBe("succeeded"), 60_000);
  }
  await ui.open("runs?id=turn-mia");
  await ui.see("rev ", "dt:text('Graph') + dd");
  await ui.page.waitForSelector("[data-kind=wait] .shortened");
  const width = await ui.page.evaluate<string>("document.querySelector('[data-kind=wait] .bar').style.width");
  expect(Number.parseFloat(width)).toBeLessThan(20);
  const lookupTexts: string[] = [];
  for (const index of [0, 1]) {
    await ui.page.click(`[data-kind=tool] >> nth=${index}`);
    await ui.page.waitForSelector(`[data-kind=tool] >> nth=${index} >> xpath=self::*[@aria-current="true"]`);
    await ui.page.waitForSelector(".tool-call:not(:has(.skeleton))");
    lookupTexts.push(await ui.page.innerText(".tool-call"));
  }
  // Parallel calls start in either order.
  expect(lookupTexts.map((text) => text.match(/A-\d+|teapot|kettle/g) ?? text).sort()).toEqual([
    ["A-1042", "teapot"],
    ["A-1043", "kettle"],
  ]);
  await ui.page.click("[data-kind=tool]:has-text('refund')");
  await ui.see("Refunded as store credit", "[aria-label=Result]");
  await auditBothThemes("tool-call");
  await ui.press("Close");
  await ui.page.waitForSelector(".graph-node");
});

it("lists runs with the figures of their pages, and filters them by user", async () => {
  await ui.open("runs?id=turn-mia");
  await ui.page.waitForSelector("dt:text('Cost') + dd:text-is('0.006')");
  const facts = new Map<string, string>();
  for (const name of ["Created", "Duration", "Cost"])
    facts.set(name.toLowerCase(), await ui.page.innerText(`dt:text('${name}') + dd`));
  await ui.open("runs");
  for (const text of [markup, "The lid of my teapot", "Where is my parcel?"]) await ui.see(text, "tbody");
  for (const [name, text] of facts)
    expect(await ui.page.innerText(`tr:has-text('turn-mia') [data-column=${name}]`)).toBe(text);
  await auditBothThemes("runs-summary");
  await ui.fill({ user: "mia" });
  await ui.press("Search");
  await ui.see("turn-mia", "tbody tr:only-child");
  await abroad.open("runs?user=mia");
  await abroad.see("No runs");
});

it("hides child threads, and does not show a background result as the customer's words", async () => {
  await ui.open("threads?id=chat-lena");
  await ui.see("The parcel is in Leipzig.", "[data-role='background task']");
  expect(await ui.count("[data-role=user]")).toBe(1);
  await auditBothThemes("background-result");
  await ui.open("threads");
  await ui.see("chat-lena", "tbody");
  expect(await ui.count("tbody tr")).toBe(3);
  await ui.page.selectOption("[aria-label='Child threads']", "include");
  await ui.see("child", "tr:has-text('tracker') .tag");
  await auditBothThemes("child-threads");
});
