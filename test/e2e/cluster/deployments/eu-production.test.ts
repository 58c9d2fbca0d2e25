/** Runs the settings and commands of docs/eu/residency.md on the Hono quick start. Only addresses and secrets are replaced. */
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { freePort } from "../../../support/free-port.ts";
import { root } from "../../../support/imports.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";
import { certificate } from "../../../support/network/tls.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { run, start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { findBinary } from "../../../support/runtimes.ts";
import { requireTool } from "../../../support/tools.ts";
import { until } from "../../../support/wait.ts";

const timeoutMs = 120_000;
const files = readFiles("eu/residency.md");

test("the page on workers opens with the same deployment", () => {
  expect(readFiles("deploy/workers.md")).toEqual({ ".env": files[".env"], "start.sh": files["start.sh"] });
});

test.for(["loopback", "mutual TLS"])(
  "the job and the chat run on either worker over %s, and the checks pass",
  { timeout: 300_000 },
  async (network) => {
    await using collector = await startRecordingServer();
    const [port, denoPort, bunPort] = [await freePort(), await freePort(), await freePort()];
    const withPorts = (text: string) => text.replace(/909[02]/g, (shown) => `${shown === "9090" ? denoPort : bunPort}`);
    const settings = withPorts(files[".env"]!).replace(/postgres:.*/, await createDatabase());
    const secret = randomBytes(32).toString("base64");
    const fill = (name: string) =>
      files[name]!.replaceAll("SECRET", secret).replace(/otel\.internal(:4318)?/g, collector.host);
    const withNetwork = () => settings.replace(/^AGENTMATIC_HOST_REGIONS=.*\n/m, "") + fill("network.env");
    const cwd = createQuickStart({
      ".env": (network === "mutual TLS" ? withNetwork() : settings) + fill("keys.env"),
      tokens: fill("tokens"),
      "tls/ca.crt": readFileSync(certificate.authority, "utf8"),
      "tls/tls.crt": readFileSync(certificate.worker.cert, "utf8"),
      "tls/tls.key": readFileSync(certificate.worker.key, "utf8"),
    });
    const [deno, bun, server] = withPorts(files["start.sh"]!).trim().split("\n").map(parseCommand);
    const send = async (path: string, body?: object) => {
      const request = body && {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify(body),
      };
      return await (await fetch(`http://127.0.0.1:${port}${path}`, request)).text();
    };
    const sync = async () => {
      const { id } = JSON.parse(await send("/accounts/acme/sync", {}));
      const hasFinished = async () => (await send(`/api/runs/${id}/status`)).includes("Synced 3 rows of acme");
      await until(hasFinished, { what: "the job", timeoutMs });
    };

    await using first = await start(...deno!, { cwd });
    await waitForWorker(first, { timeoutMs });
    await using _backend = await start(...server!, { cwd, env: { PORT: `${port}` } });
    await until(() => send("/").then(Boolean, () => false), { what: "the backend", timeoutMs });
    await sync();
    const question = { id: "m1", role: "user", parts: [{ type: "text", text: "Refund order 7" }] };
    const [, id] = /"approvalId":"(.*?)"/.exec(await send("/api/chat", { id: "c1", message: question }))!;

    await first.kill();
    await using second = await start(...bun!, { cwd });
    await waitForWorker(second, { timeoutMs });
    await sync();
    const approval = { role: "assistant", parts: [{ state: "approval-responded", approval: { id, approved: true } }] };
    expect(await send("/api/chat", { id: "c1", message: approval })).toContain("Refunded order 7");

    await using restarted = await start(...deno!, { cwd });
    await waitForWorker(restarted, { timeoutMs });
    let output = "";
    for (const line of [...files["checks.sh"]!.trim().split("\n"), "bun --bun agentmatic keys status"]) {
      const result = await run(...parseCommand(line), { cwd, timeoutMs });
      expect(result.code, result.output).toBe(0);
      output += result.output;
    }
    expect(output).toMatch(/3 runs with a residency rule, 0 problems/);
    expect(output).toMatch(/^2027-01 +current +[1-9]/m);

    const env = { AGENTMATIC_REGION: "us-east-1" };
    const outside = await run(...parseCommand("bun --bun agentmatic keys rewrap"), { cwd, timeoutMs, env });
    expect(outside).toMatchObject({ code: 1, output: expect.stringContaining("Run it in the store's zone") });
  },
);

/** Returns the code blocks of a page that are marked `file=`, by name. */
function readFiles(page: string): Record<string, string> {
  const blocks = readFileSync(join(root, "docs", page), "utf8").matchAll(/^```[^\n]* file=(\S+)\n(.*?)^```/gms);
  return Object.fromEntries([...blocks].map(([, name, text]) => [name, text]));
}

function parseCommand(line: string): [program: string, args: string[]] {
  const [runtime, ...args] = line.split(" ");
  return [requireTool("runtimes", () => findBinary(runtime as "deno" | "bun")), args];
}

function createQuickStart(settings: Record<string, string>): string {
  const quickStart = readFiles("backend/hono.md");
  const dependencies = { "@hono/node-server": "*", agentmatic: "*", hono: "*", zod: "*" };
  const cwd = createProject({
    ...quickStart,
    "agentmatic.config.ts": quickStart["agentmatic.config.ts"]!.replace(".llm(model)", '.llm(model, { region: "eu" })'),
    ...settings,
    "package.json": JSON.stringify({ type: "module", dependencies }),
  });
  for (const folder of [".bin", "@hono"]) mkdirSync(join(cwd, "node_modules", folder), { recursive: true });
  for (const name of Object.keys(dependencies))
    symlinkSync(name === "agentmatic" ? root : join(root, "node_modules", name), join(cwd, "node_modules", name));
  symlinkSync(join(root, "dist/bin/agentmatic.js"), join(cwd, "node_modules/.bin/agentmatic"));
  return cwd;
}
