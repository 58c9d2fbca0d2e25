/** Stops each project of `init` during an approved refund, and starts it again. starter-next.test.ts covers Next.js. */
import { beforeAll, expect, it } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { runtimes } from "../../support/runtimes.ts";
import { configure, expectRefundToResume, init, startApplication } from "./starter-project.ts";

const timeoutMs = 240_000;

beforeAll(async () => {
  const built = await buildIfNeeded();
  expect(built.ok, built.output).toBe(true);
}, timeoutMs);

const headers = { "content-type": "application/json", cookie: `visitor=${crypto.randomUUID()}` };

async function post(url: string, body: object): Promise<string> {
  return await (await fetch(url, { method: "POST", headers, body: JSON.stringify(body) })).text();
}

async function approveInChat(url: string): Promise<string> {
  const send = (message: object) => post(`${url}api/chat`, { id: "c1", message });
  await send({ id: "m1", role: "user", parts: [{ type: "text", text: "Refund order 7" }] });
  const [, answer] = await (await fetch(`${url}api/chat/c1/messages`, { headers })).json();
  const call = answer.parts.find(({ state }: { state?: string }) => state === "approval-requested");
  Object.assign(call, { state: "approval-responded", approval: { ...call.approval, approved: true } });
  return await send(answer);
}

async function approveInApi(url: string): Promise<string> {
  await post(`${url}threads/42/messages`, { text: "Refund order 7" });
  return await post(`${url}threads/42/approval`, { approved: true });
}

const [node, deno, bun] = runtimes();

it.each([
  { template: "chat", runtime: node!, approve: approveInChat, signal: "SIGINT" },
  { template: "ai-sdk", runtime: bun!, approve: approveInChat, signal: "SIGTERM" },
  { template: "api", runtime: deno!, approve: approveInApi, signal: "SIGTERM" },
] as const)(
  "the $template project on $runtime.name finishes a refund after a kill, and before it exits on $signal",
  async ({ template, runtime, approve, signal }) => {
    const cwd = await init(runtime, "--template", template);
    configure(cwd, "REFUND_DELAY_MS=600000");
    const first = await startApplication(cwd, runtime.name);
    approve(first.url).catch(() => undefined);
    await first.backend.line(/Refunding order 7/);
    await first.backend.kill();

    configure(cwd, "REFUND_DELAY_MS=0");
    const second = await startApplication(cwd, runtime.name);
    await expectRefundToResume(cwd, first.backend, second.backend);
    await second.backend.kill();

    configure(cwd, "REFUND_DELAY_MS=1000", "AGENTMATIC_SQLITE_PATH=./other.db");
    const { url, backend } = await startApplication(cwd, runtime.name);
    const answer = approve(url);
    await backend.line(/Refunding order 7/);
    backend.signal(signal);
    expect(await answer).toContain("refunded.");
    expect(await backend.exited).toEqual({ code: 0, signal: null });
    expect(first.backend.output + backend.output).not.toMatch(/warn|error/i);
  },
  timeoutMs,
);
