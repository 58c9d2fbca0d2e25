/** Follows the two recipes as a reader would, with the code that their pages show. */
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
const snippets = ["docs/guides/agents.md", "docs/guides/waits.md"].flatMap(snippetsOf);
const codeOf = (file: string) => snippets.findLast(({ flags }) => flags.includes(`file=${file}`))!.code;

const approveAll = `
import { decide, listRequests, runs } from "./back-office.ts";
for (const request of await listRequests()) {
  await decide(request, true, "sam");
  await decide(request, false, "kim").catch(() => console.log("refused a second decision on", request.tool));
}
await runs.close();
`;

it("the support desk remembers each user, asks staff and waits for a parcel", { timeout: 300_000 }, async () => {
  expect(await buildIfNeeded()).toMatchObject({ ok: true });
  const cwd = createDeskProject();
  const flags = ["--region", "eu-west-1", "--store", "sqlite:./desk.db?region=eu-west-1", "--listen", "127.0.0.1:0"];
  const env = { AGENTMATIC_HOST_REGIONS: "payments.example.eu=eu" };
  await using server = await start(process.execPath, [command, "serve", "desk.ts", ...flags], { cwd, env });
  const { host } = new URL(await waitForLangGraphApi(server, { timeoutMs }));
  for (const file of ["backend.ts", "back-office.ts"]) {
    writeFileSync(join(cwd, file), codeOf(file).replace("127.0.0.1:9095", host).replace("listen(3000", "listen(0"));
  }
  await using backend = await start(process.execPath, ["backend.ts"], { cwd, env: { NO_COLOR: "1" } });
  const [, port] = await backend.line(/port: (\d+)/, { timeoutMs });
  const { say, history } = createChatClient(`http://127.0.0.1:${port}/api/chat`);

  await say("ada", "c1", "Remember I prefer email");
  expect(await say("ada", "c2", "Hello")).toContain("Notes on this one: I prefer email");
  expect(await say("bob", "c1", "Hello")).toContain('Notes on this one: "');

  await say("ada", "c2", "Return order 8");
  const [, parcelThread] = await server.line(/Expecting order 8 on thread (\S+)/, { timeoutMs });
  await say("ada", "c2", "Refund order 7");
  expect(await say("ada", "c2", "Any news?")).not.toContain("is refunded");

  const staff = await run(process.execPath, ["approve-all.ts"], { cwd, timeoutMs });
  expect(staff.output).toContain("refused a second decision on refund");
  await server.line(/Refunding order 7 of ada/, { timeoutMs });
  expect(await history("ada", "c2")).toContain("Order 7 is refunded.");

  const signal = [command, "--server", host, "runs", "signal", parcelThread!, "parcel", '{"weightKg":2}'];
  expect(await run(process.execPath, signal, { cwd, timeoutMs })).toMatchObject({ code: 0 });
  await server.line(/Email to ada: your parcel has arrived/, { timeoutMs });
});

function createDeskProject(): string {
  const folder = createProject({
    "package.json": '{ "type": "module" }',
    "desk.ts": codeOf("desk.ts"),
    "approve-all.ts": approveAll,
  });
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(root, join(folder, "node_modules/agentmatic"));
  symlinkSync(join(root, "node_modules/zod"), join(folder, "node_modules/zod"));
  return folder;
}

function createChatClient(api: string) {
  const request = async (user: string, path: string, init?: RequestInit) => {
    const headers = { "x-demo-user": user, "content-type": "application/json" };
    const response = await fetch(api + path, { ...init, headers });
    const body = await response.text();
    expect(response.status, body).toBe(200);
    return body;
  };
  const history = (user: string, id: string) => request(user, `/${id}/messages`);
  /** Sends a message, and returns the history after its answer. */
  const say = async (user: string, id: string, text: string) => {
    const message = { id: crypto.randomUUID(), role: "user", parts: [{ type: "text", text }] };
    await request(user, "", { method: "POST", body: JSON.stringify({ id, message }) });
    return await history(user, id);
  };
  return { say, history };
}
