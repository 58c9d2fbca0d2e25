/** Runs the back office that the guide shows against a server whose agent waits for staff. */
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { waitForLangGraphApi } from "../../support/readiness.ts";
import { snippetsOf } from "./extract-snippets.ts";

const timeoutMs = 90_000;
const command = join(root, "dist/bin/agentmatic.js");
const backOffice = snippetsOf("docs/guides/waits.md").find(({ flags }) => flags.includes("file=back-office.ts"))!.code;

const desk = `
import { Agent, tool } from "agentmatic";
import { scriptedModel, toolCall } from "agentmatic/testing";
import { z } from "zod";
const refund = tool({
  name: "refund",
  description: "Refunds an order",
  input: z.object({ order: z.string() }),
  approver: "staff",
  execute({ order }, ctx) {
    console.log("Refunding order", order, "of", ctx.user);
    return "refunded";
  },
});
const llm = scriptedModel([toolCall("refund", { order: "7" }), "It is done."]);
export const desk = Agent.builder("desk").llm(llm).tools([refund]).build();
`;

const askAndApprove = `
import { decide, listRequests, runs } from "./back-office.ts";
const input = { messages: [{ role: "user", content: "Refund order 7" }] };
const { runId } = await runs.submit({ graph: "desk", threadId: "c1", input, context: { user: "ada" } });
await runs.wait(runId);
for (const request of await listRequests()) {
  await decide(request, true, "sam");
  await decide(request, false, "kim").catch(() => console.log("refused a second decision on", request.tool));
}
await runs.close();
`;

it("the back office approves a refund once, and the tool runs as the customer", { timeout: 300_000 }, async () => {
  expect(await buildIfNeeded()).toMatchObject({ ok: true });
  const cwd = createProject({ "package.json": '{ "type": "module" }', "desk.ts": desk, "approve.ts": askAndApprove });
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(root, join(cwd, "node_modules/agentmatic"));
  symlinkSync(join(root, "node_modules/zod"), join(cwd, "node_modules/zod"));
  const flags = ["--store", "sqlite:./desk.db", "--listen", "127.0.0.1:0"];
  await using server = await start(process.execPath, [command, "serve", "desk.ts", ...flags], { cwd });
  const { host } = new URL(await waitForLangGraphApi(server, { timeoutMs }));
  writeFileSync(join(cwd, "back-office.ts"), backOffice.replace("127.0.0.1:9095", host));

  const staff = await run(process.execPath, ["approve.ts"], { cwd, timeoutMs });

  expect(staff.output).toContain("refused a second decision on refund");
  await server.line(/Refunding order 7 of ada/, { timeoutMs });
});
