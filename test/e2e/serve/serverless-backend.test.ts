/** A backend that runs only while it serves a request, as on Vercel or Lambda, in front of `agentmatic serve`. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it } from "vitest";
import { connect } from "../../../src/sdk/agent/remote/mod.ts";
import { type Child, start } from "../../support/process.ts";
import { until } from "../../support/wait.ts";
import { TestChat } from "../../unit/sdk/ai-sdk/test-chat.ts";
import { type Server, startServer, startupTimeout } from "./support/processes.ts";

const cwd = mkdtempSync(join(tmpdir(), "agentmatic-serverless-"));
let server: Server;

beforeAll(async () => {
  server = await startServer(cwd, ["serve", join(import.meta.dirname, "project/shop.ts"), "--workers", "1"]);
}, startupTimeout.timeoutMs);

afterAll(async () => {
  await server?.child.kill();
  rmSync(cwd, { recursive: true, force: true });
});

it.each(["SIGSTOP", "SIGKILL"] as const)(
  "finishes sleeps, child runs and approvals although the backend gets %s after every response",
  { timeout: 180_000 },
  async (signal) => {
    await using stack = new AsyncDisposableStack();
    const url = new URL(server.apiUrl).origin;
    const threadId = signal.toLowerCase();
    let backend: Child | undefined;
    let origin = "";
    const serveOnce = async (request: Request) => {
      if (backend && signal === "SIGSTOP") backend.signal("SIGCONT");
      else {
        const program = join(import.meta.dirname, "support/url-backend.ts");
        backend = stack.use(await start(process.execPath, [program, url], { cwd }));
        [origin] = await backend.line(/^http:\S+/, startupTimeout);
      }
      // A platform's router keeps no connection to a suspended instance.
      const headers = { "content-type": "application/json", connection: "close" };
      const body = request.body && JSON.stringify({ ...((await request.json()) as object), id: threadId });
      const path = new URL(request.url).pathname.replace("/c1/", `/${threadId}/`);
      const response = await fetch(origin + path, { method: request.method, headers, body });
      const text = await response.text();
      backend.signal(signal);
      return new Response(text, response);
    };
    const agent = await connect("shop", { url });
    const waitForAnswers = (count: number) =>
      until(
        async () => JSON.stringify((await agent.getState({ threadId }))?.values.messages).split("Done.").length > count,
        { what: `answer ${count}` },
      );

    const page = await TestChat.load(serveOnce);
    await page.sendMessage({ text: "nap" });
    await waitForAnswers(1);
    await page.sendMessage({ text: "helper" });
    await waitForAnswers(2);
    await page.sendMessage({ text: "pay" });
    await page.decide(true);
    await until(() => page.status === "ready" && page.transcript.at(-1)!.endsWith("Done."), { what: "the payment" });

    expect((await TestChat.load(serveOnce)).transcript).toEqual([
      ...["nap", "tool-nap: rested | Done."],
      ...["helper", "tool-helper: helped | Done."],
      ...["pay", "tool-pay: paid | Done."],
    ]);
  },
);
