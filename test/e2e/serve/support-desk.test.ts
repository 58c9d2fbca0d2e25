/** A customer and a staff member use the chat example's page in Chromium, while the workers are replaced. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { build } from "rolldown";
import { expect, test } from "vitest";
import { z } from "zod";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker, toNodeHandler } from "../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Agent, tool } from "../../../src/mod.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { createResearchTeam } from "../../support/agents/research-team.ts";
import { openBrowser, type Page } from "../../support/browser.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { requirePackages } from "../../support/tools.ts";

const timeout = 60_000;

test("a customer keeps talking, and sees a staff decision and a background result after a deploy", async () => {
  await using cleanup = new AsyncDisposableStack();
  const closing = <T extends { close(): unknown }>(resource: T) =>
    cleanup.adopt(resource, async () => void (await resource.close()));
  const { researcher, finishSearches } = createResearchTeam();
  const refunds: string[] = [];
  const store = closing(new SqliteSaver({ path: join(createProject({}), "desk.db") }));
  const startRelease = async (release: 1 | 2, listen: string) => {
    const graphs = [createDesk(release, researcher, refunds), researcher];
    return closing(await serveWorker({ listen, graphs, store, drainMs: 0 }));
  };
  const first = await startRelease(1, "127.0.0.1:0");
  const address = formatAddress(first.address);
  const cluster = closing(new ClusterConfig({ topology: "coordinator-worker", workers: [address] }));
  const url = await serveDesk(await Agent.connect("desk", { cluster, checkpointer: store }), cleanup);
  const browser = closing(await openBrowser());
  const open = async (role: string) => {
    const page = await browser.newPage({ viewport: { width: 720, height: 900 } });
    await page.goto(`${url}/${role}`);
    return page;
  };
  const [customer, staff] = [await open("customer"), await open("staff")];

  await say(customer, "Where is my parcel?");
  await see(customer, "researcher: search");
  await say(customer, "A refund, please");
  await see(customer, "input-available");
  await say(customer, "Any news?");
  await see(customer, "Release 1 has no news.");
  await see(staff, "Release 1 has no news.");
  await see(staff, "Approve");
  expect(await customer.innerText("[role=log]")).not.toContain("Approve");

  await first.close();
  await startRelease(2, address);
  const isNewWorker = ({ info, healthy }: { info: { workerId: string }; healthy: boolean }) =>
    healthy && info.workerId !== oldWorkerId;
  const oldWorkerId = first.id;
  await expect.poll(() => cluster.coordinator(store).workers().some(isNewWorker), { timeout }).toBe(true);
  await staff.click("[data-status=ready] >> text=Approve");
  await see(customer, "Release 2 has paid.");
  finishSearches();
  await see(customer, "Release 2 found your parcel.");
  await see(staff, "Release 2 found your parcel.");

  expect(refunds).toEqual(["A-1042"]);
  const reloaded = await open("customer");
  await see(reloaded, "Release 2 found your parcel.");
  const history = await reloaded.innerText("[role=log]");
  for (const page of [customer, staff])
    await expect.poll(() => page.innerText("[role=log]"), { timeout }).toBe(history);
  expect(history.match(/Release \d [^.]+/g)).toEqual([
    "Release 1 is looking",
    "Release 1 has no news",
    "Release 2 has paid",
    "Release 2 found your parcel",
  ]);
}, 240_000);

/** The second release has another version, and no background tool. */
function createDesk(release: 1 | 2, researcher: Agent, refunds: string[]): Agent {
  const refund = tool({
    name: "refund",
    description: "Refunds an order.",
    input: z.object({ order: z.string() }),
    approver: "staff",
    execute: ({ order }) => refunds.push(order) && "Transferred",
  });
  const llm = scriptedModel(({ prompt }) => {
    const last = JSON.stringify(prompt.at(-1));
    if (last.includes("Where is")) return toolCall("researcher", { task: "parcel" });
    if (last.includes("A refund")) return toolCall("refund", { order: "A-1042" });
    const replies = { Started: "is looking", Transferred: "has paid", "facts on": "found your parcel" };
    return `Release ${release} ${Object.entries(replies).find(([cue]) => last.includes(cue))?.[1] ?? "has no news"}.`;
  });
  const tools = release === 1 ? [refund, researcher.asTool({ runAs: "background" })] : [refund];
  return Agent.builder("desk").llm(llm).tools(tools).versionSalt(`release ${release}`).build();
}

/** Serves the page at /customer and /staff, which stand in for a login. */
async function serveDesk(agent: Agent, cleanup: AsyncDisposableStack): Promise<string> {
  requirePackages("examples/chat");
  const { output } = await build({
    input: join(root, "examples/chat/page.tsx"),
    platform: "browser",
    resolve: { alias: { "agentmatic/ai-sdk/client": join(root, "src/sdk/ai-sdk/client/mod.ts") } },
    transform: { define: { "process.env.NODE_ENV": '"production"' } },
    output: { codeSplitting: false },
    logLevel: "silent",
    write: false,
  });
  const chat = chatHandler(agent, {
    authorize: ({ request }) => ({ staff: request.headers.get("cookie") === "role=staff" }),
    sendSubagents: true,
  });
  const server = createServer(
    toNodeHandler((request) => {
      const path = new URL(request.url).pathname.slice(1);
      if (path.startsWith("api/")) return chat(request);
      if (path === "page.js") return new Response(output[0].code, { headers: { "content-type": "text/javascript" } });
      if (path !== "customer" && path !== "staff") return new Response(null, { status: 404 });
      const headers = { "content-type": "text/html", "set-cookie": `role=${path}` };
      return new Response('<div id="root"></div><script type="module" src="/page.js"></script>', { headers });
    }),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  cleanup.defer(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function say(page: Page, text: string): Promise<void> {
  await page.fill("[name=text]", text);
  await page.click("[data-status=ready] >> text=Send");
}

async function see(page: Page, text: string): Promise<void> {
  await page.waitForSelector(`[data-status=ready] [role=log]:has-text("${text}")`, { timeout });
}
