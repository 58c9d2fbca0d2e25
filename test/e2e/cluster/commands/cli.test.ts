// Runs CLI commands against a cluster started by `agentmatic dev`.
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { request } from "node:http";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { bundled } from "../../../support/bundle.ts";
import { freePort } from "../../../support/free-port.ts";
import { type Child, run, start } from "../../../support/process.ts";
import { waitForDevServer, waitForReload } from "../../../support/readiness.ts";
import { until } from "../../../support/wait.ts";

const command = [process.execPath, "--no-warnings", bundled("bin/agentmatic.ts")] as const;

const graphs = (word: string) => `
import { Annotation, END, START, StateGraph } from ${JSON.stringify(bundled("src/mod.ts"))};
const state = { text: Annotation(), notes: Annotation({ reducer: (a, b) => [...a, ...b], default: () => [] }) };
export const mail = new StateGraph(state)
  .addNode("read", ({ text }) => ({ notes: [\`${word} \${text}\`] }))
  .addNode("ask", (_state, context) => ({ notes: [context.interrupt("send it?") + (context.context?.mark ?? "")] }))
  .addEdge(START, "read")
  .addEdge("read", "ask")
  .addEdge("ask", END)
  .compile({ name: "mail" });
`;

let folder: string;
let dev: Child;
let server: string;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-command-"));
  await writeFile(join(folder, "graphs.ts"), graphs("read"));
  dev = await start(command[0], [...command.slice(1), "dev", "graphs.ts", "--listen", "127.0.0.1:0"], { cwd: folder });
  server = (await waitForDevServer(dev, { timeoutMs: 60_000 })).address;
});

afterAll(async () => {
  await dev?.stop();
  await rm(folder, { recursive: true, force: true });
});

async function agentmatic(...args: string[]): Promise<{ readonly code: number | null; readonly output: string }> {
  return await run(command[0], [...command.slice(1), "--server", server, ...args], {
    cwd: folder,
  });
}

test("submits, resumes and lists a run that interrupts", async () => {
  const interrupted = await agentmatic(
    "runs",
    "submit",
    "mail",
    "--input",
    '{"text":"hello"}',
    "--thread",
    "t1",
    "--wait",
  );
  expect(interrupted.output).toContain('"send it?"');
  expect(interrupted.output.trim().split("\n").slice(-2).join("\n")).toMatch(/^asks .*"send it\?"\nanswer with/);
  expect(interrupted.output).toContain('"notes": [');
  expect(interrupted.code).toBe(4);
  const resumed = await agentmatic("--json", "runs", "resume", "t1", '"yes"', "--context", '{"mark":"!"}', "--wait");
  const frames = resumed.output
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  expect(frames.at(-1)).toMatchObject({ type: "end", output: { notes: ["read hello", "yes!"] } });
  expect(resumed.code).toBe(0);
  expect((await agentmatic("runs", "list", "--status", "succeeded")).output).toContain("t1");
  expect((await agentmatic("threads", "history", "t1")).output.split("\n").length).toBeGreaterThan(3);
  const top = await agentmatic("top", "--once");
  expect(top).toMatchObject({ code: 0, output: expect.stringContaining("mail") });
  expect(top.output).not.toMatch(/\b(running|queued|succeeded|interrupted) +mail/);
});

test("top --once fails during an outage, like other commands", async () => {
  await using broken = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => broken.listen(0, "127.0.0.1", resolve));
  const flags = ["--server", `127.0.0.1:${(broken.address() as AddressInfo).port}`];
  const { code } = await agentmatic(...flags, "workers");
  expect(code).toBeGreaterThan(0);
  expect(await agentmatic(...flags, "top", "--once")).toMatchObject({ code });
});

test.each(["127.0.0.1:PORT", "http://127.0.0.1:PORT/agents"])(
  "says how to start a server if %s has none",
  async (form) => {
    const address = form.replace("PORT", String(await freePort()));
    const { code, output } = await agentmatic("--server", address, "runs", "list");
    expect(output).toContain(address);
    expect(output).toMatch(/agentmatic dev.*--server/);
    expect(code).toBe(1);
  },
);

test("rejects a foreign Host header to prevent DNS rebinding", async () => {
  const [hostname, port] = server.split(":");
  const statusFor = (host: string, path: string, method = "GET") =>
    new Promise((resolve, reject) => {
      const headers = { host, "content-type": "application/json" };
      request({ hostname, port, path, method, headers }, (response) => resolve(response.resume().statusCode))
        .on("error", reject)
        .end(method === "GET" ? undefined : "{}");
    });
  expect(await statusFor(`evil.example:${port}`, "/runs")).toBe(403);
  expect(await statusFor(`evil.example:${port}`, "/agentmatic.v1.RunService/List", "POST")).toBe(403);
  expect(await statusFor(`localhost:${port}`, "/runs")).toBe(200);
});

test("fires, lists and deletes schedules", async () => {
  const at = new Date(Date.now() + 1_000).toISOString();
  expect((await agentmatic("schedules", "put", "soon", "mail", "--at", at, "--thread", "t9")).code).toBe(0);
  const runs = () => agentmatic("runs", "list", "--thread", "t9");
  await until(async () => (await runs()).output.includes(`soon@${at}`), { what: "the run", timeoutMs: 30_000 });
  const flags = ["--cron", "0 3 * * *", "--context", '{"mark":"!"}', "--user", "mia"];
  const { output } = await agentmatic("--json", "schedules", "put", "nightly", "mail", ...flags);
  expect(JSON.parse(output).run).toMatchObject({ settings: { context: { mark: "!" } }, context: { user: "mia" } });
  expect((await agentmatic("schedules", "list")).output).toMatch(/nightly +0 3 \* \* \* +\S+T03:00:00\.000Z +mail/);
  await agentmatic("schedules", "delete", "nightly");
  expect(JSON.parse((await agentmatic("--json", "schedules", "list")).output)).toEqual([]);
});

test("delays a run, and reads a schedule's time in its zone", async () => {
  for (const flags of [
    ["--delay", "9d"],
    ["--start-at", "2099-07-01T07:00Z"],
  ]) {
    const { runId } = JSON.parse((await agentmatic("--json", "runs", "submit", "mail", ...flags)).output);
    const isDelayed = async () => (await agentmatic("runs", "show", runId)).output.includes("is delayed until");
    await until(isDelayed, { what: "the delay", timeoutMs: 30_000 });
  }
  const flags = ["--at", "2099-07-01 07:00", "--zone", "Europe/Berlin"];
  expect((await agentmatic("schedules", "put", "once", "mail", ...flags)).output).toContain("2099-07-01T05:00");
  await agentmatic("schedules", "delete", "once");
});

test("reloads changed code and resumes existing threads", async () => {
  await agentmatic("runs", "submit", "mail", "--input", '{"text":"old"}', "--thread", "t2", "--wait");
  await writeFile(join(folder, "graphs.ts"), graphs("heard"));
  await waitForReload(dev, { timeoutMs: 60_000 });
  const output = (await agentmatic("runs", "resume", "t2", '"yes"', "--wait")).output;
  expect(output).toContain("read old");
  const fresh = await agentmatic("runs", "submit", "mail", "--input", '{"text":"new"}', "--thread", "t3", "--wait");
  expect(fresh.output).toContain("heard new");
});

test.each([
  [["runs", "lst"], 2, "unknown command 'lst'"],
  [["runs", "submit", "mail", "--input", "{"], 2, "--input"],
  [["schedules", "put", "once", "mail", "--at", "01.02.2099"], 2, "--at"],
  [["runs", "submit", "post"], 1, "post"],
  [["runs", "show", "nothing"], 1, "nothing"],
  [["graphs", "draw", "nowhere.ts"], 2, "nowhere.ts"],
])("rejects %j and names the invalid argument", async (args, code, text) => {
  const result = await agentmatic(...args);
  expect(result.output).toContain(text);
  expect(result.code).toBe(code);
});

test("draws graphs and provides shell completions", async () => {
  expect((await agentmatic("graphs", "draw", "graphs.ts")).output).toContain("flowchart");
  await agentmatic("graphs", "draw", "graphs.ts", "--format", "svg", "--out", "mail.svg");
  expect(await readFile(join(folder, "mail.svg"), "utf8")).toContain("<svg");
  expect((await agentmatic("complete", "--", "runs", "re")).output).toMatch(/retry[\s\S]*resume|resume[\s\S]*retry/);
});

test("dev serves runs when AGENTMATIC_ENCRYPTION_KEYS is set", async () => {
  const env = { AGENTMATIC_ENCRYPTION_KEYS: `k:${Buffer.alloc(32, 7).toString("base64")}` };
  const flags = ["--listen", "127.0.0.1:0", "--workers", "1", "--store", "sqlite:./encrypted.db"];
  const encryptedDev = await start(command[0], [...command.slice(1), "dev", "graphs.ts", ...flags], {
    cwd: folder,
    env,
  });
  try {
    const { graphNames: names, address } = await waitForDevServer(encryptedDev, { timeoutMs: 60_000 });
    expect(names).toBe("mail");
    const submit = ["--server", address!, "runs", "submit", "mail", "--input", '{"text":"hello"}', "--wait"];
    expect((await run(command[0], [...command.slice(1), ...submit], { cwd: folder })).output).toContain('"send it?"');
  } finally {
    await encryptedDev.stop();
  }
});
