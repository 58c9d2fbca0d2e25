/** Runs the applications in test/fixtures/backends against the packed package, a worker and Postgres. */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { gzipSync } from "node:zlib";
import postgres from "postgres";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { pack } from "../../../scripts/package.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Child, run, start } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { runtimes } from "../../support/runtimes.ts";
import { isLong } from "../../support/seed.ts";
import { requirePackages } from "../../support/tools.ts";

const timeoutMs = 120_000;
const origin = "https://app.example";
const packages = realpathSync(requirePackages("backends"));
const next = join(packages, "next/dist/bin/next");
const offline = {
  NEXT_TELEMETRY_DISABLED: "1",
  NEXT_IGNORE_INCORRECT_LOCKFILE: "1",
  NODE_OPTIONS: "--require ./loopback-only.cjs",
};
let cwd: string;
let env: { DATABASE_URL: string; WORKER: string };
let worker: Child;

beforeAll(async () => {
  const built = await buildIfNeeded();
  expect(built.ok, built.output).toBe(true);
  // From here, the project finds the frameworks and the package's dependencies in its parent folders.
  cwd = mkdtempSync(join(dirname(packages), ".project-"));
  cpSync(join(root, "test/fixtures/backends"), cwd, { recursive: true });
  writeFileSync(join(cwd, "package.json"), JSON.stringify({ type: "module", dependencies: { agentmatic: "*" } }));
  writeFileSync(
    join(cwd, "next.config.js"),
    `import "./loopback-only.cjs";\nexport default ${JSON.stringify({ output: "standalone", turbopack: { root: join(packages, "../../..") } })};`,
  );
  const installed = join(cwd, "node_modules/agentmatic");
  mkdirSync(installed, { recursive: true });
  await run("tar", ["-xzf", await pack(cwd), "-C", installed, "--strip-components=1"]);
  cpSync(join(root, "node_modules/hono"), join(installed, "node_modules/hono"), { recursive: true });
  // Most applications lack this optional peer, so the repository's copy is hidden from the bundler.
  const optionalPeer = join(installed, "node_modules/@aws-sdk/client-s3");
  mkdirSync(optionalPeer, { recursive: true });
  writeFileSync(join(optionalPeer, "package.json"), JSON.stringify({ exports: { ".": null } }));
  const store = await createDatabase();
  const args = ["--listen", "127.0.0.1:0", "--graphs", "./agent.js", "--store", store, "--origins", origin];
  worker = await start(process.execPath, [join(installed, "dist/bin/agentmatic-worker.js"), ...args], { cwd });
  const { address } = await waitForWorker(worker, { timeoutMs });
  env = { DATABASE_URL: store, WORKER: address! };
}, 300_000);

afterAll(async () => {
  await worker?.kill();
  if (cwd) rmSync(cwd, { recursive: true, force: true, maxRetries: 5 });
});

function post(url: string, body: unknown): Promise<Response> {
  return fetch(url, {
    method: "POST",
    headers: { origin, "content-type": "application/json" },
    body: JSON.stringify(body),
  });
}

async function expectPreflight(url: string): Promise<void> {
  const { status, headers } = await fetch(url, {
    method: "OPTIONS",
    headers: { origin, "access-control-request-method": "POST" },
  });
  expect([status, headers.get("access-control-allow-origin")]).toEqual([204, origin]);
}

async function expectRunsApi(base: string): Promise<void> {
  await expectPreflight(`${base}/runs`);
  const submitted = await post(`${base}/runs`, {
    graph: "greeter",
    input: { messages: [{ role: "user", content: "Hi" }] },
    events: ["messages"],
  });
  expect(submitted.status, await submitted.text()).toBe(201);
  const events = await fetch(`${base}/${submitted.headers.get("location")}/events?events=messages`, {
    headers: { origin },
  });
  expect(await events.text()).toContain('"delta":"Hello"');
  const rpc = await post(`${base}/agentmatic.v1.RunService/List`, {});
  expect(await rpc.text()).toContain("greeter");
  for (const { headers } of [submitted, events, rpc]) expect(headers.get("access-control-allow-origin")).toBe(origin);
}

async function expectChat(url: string, id: string): Promise<void> {
  const response = await post(`${url}/api/chat`, {
    id,
    messages: [{ id: "m1", role: "user", parts: [{ type: "text", text: "Hi" }] }],
  });
  expect(await response.text()).toContain('"delta":"Hello"');
  expect(await (await fetch(`${url}/api/chat/${id}/messages`)).json()).toHaveLength(2);
}

it("a worker with --origins answers preflight requests", async () => {
  await expectPreflight(`http://${env.WORKER}/agentmatic.v1.WorkerService/Execute`);
});

it.each(runtimes().filter(({ name }) => name !== "node"))(
  "a $name server keeps its own routes when the agent routes are mounted",
  async ({ name, command }) => {
    const { cmd, args } = command([`${name}.js`]);
    await using app = await start(cmd, args, { cwd, env: { ...env, DENO_NO_UPDATE_CHECK: "1" } });
    const [, port, runsPort] = await app.line(/ports (\d+) (\d+)/, { timeoutMs });
    const url = `http://127.0.0.1:${port}`;
    await expectRunsApi(`http://127.0.0.1:${runsPort}`);
    expect(await (await fetch(url)).text()).toBe("home");
    await expectRunsApi(`${url}/api/agents`);
    await expectChat(url, name);
  },
);

// starter-next.test.ts runs `next dev` in every run.
it.runIf(isLong)(
  "next dev serves the routes, and keeps one connection pool across saves",
  async () => {
    const port = await freePort();
    const url = `http://127.0.0.1:${port}`;
    const store = new URL(env.DATABASE_URL);
    store.searchParams.set("application_name", "next");
    const args = [next, "dev", "--hostname", "127.0.0.1", "--port", String(port)];
    const app = await start(process.execPath, args, {
      cwd,
      env: { ...env, ...offline, DATABASE_URL: store.href, NODE_ENV: undefined },
    });
    // SIGTERM lets Next.js stop its own child process.
    onTestFinished(async () => void (await app.stop(20_000)));
    await app.line(/Ready in/, { timeoutMs });
    expect((await fetch(url)).status, app.output).toBe(200);
    await expectRunsApi(`${url}/api/agents`);

    const file = join(cwd, "handlers.js");
    for (let revision = 1; revision <= 4; revision++) {
      writeFileSync(file, readFileSync(file, "utf8").replace(/revision = \d+/, `revision = ${revision}`));
      await expect.poll(async () => (await fetch(url)).json(), { timeout: timeoutMs }).toBe(revision);
      await expectChat(url, `next-${revision}`);
    }
    const sql = postgres(env.DATABASE_URL);
    onTestFinished(() => sql.end());
    const connections =
      await sql`SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'next'`;
    // The pool has two connections, and one more listens for notifications.
    expect([1, 2, 3]).toContain(connections.length);
  },
  300_000,
);

it.each(["http", "express", "express-json", "express-raw", "fastify", "nest"])(
  "%s serves the routes through toNodeHandler",
  async (name) => {
    await using app = await start(process.execPath, ["node.js", name], { cwd, env });
    const [, url = ""] = await app.line(/listening on (\S+)/, { timeoutMs });
    await expectRunsApi(`${url}/api/agents`);
    await expectChat(url, name);
    const framed = await fetch(`${url}/api/agents/agentmatic.v1.RunService/List`, {
      method: "POST",
      headers: { "content-type": "application/grpc-web+proto" },
      body: new Uint8Array(5),
    });
    expect(await framed.text()).toContain("greeter");
  },
);

it("a body that Express has decompressed is not decompressed again", async () => {
  await using app = await start(process.execPath, ["node.js", "express-json"], { cwd, env });
  const [, url] = await app.line(/listening on (\S+)/, { timeoutMs });
  const response = await fetch(`${url}/api/agents/agentmatic.v1.RunService/List`, {
    method: "POST",
    headers: { "content-type": "application/json", "content-encoding": "gzip" },
    body: gzipSync("{}"),
  });
  expect(response.status, await response.text()).toBe(200);
});

it("creating the handlers during a build contacts no store and keeps no process alive", async () => {
  const DATABASE_URL = await createDatabase();
  const building = { ...env, DATABASE_URL, NEXT_PHASE: "phase-production-build" };
  expect(await run(process.execPath, ["handlers.js"], { cwd, env: building, timeoutMs })).toMatchObject({ code: 0 });
  const sql = postgres(DATABASE_URL);
  onTestFinished(() => sql.end());
  expect(await sql`SELECT FROM pg_stat_user_tables`).toHaveLength(0);
});

it("next build needs no database, and its standalone output serves the routes and the console", async () => {
  const unconfigured = { ...offline, DATABASE_URL: undefined, NODE_ENV: undefined };
  const built = await run(process.execPath, [next, "build"], { cwd, env: unconfigured, timeoutMs: 280_000 });
  expect(built.code, built.output).toBe(0);
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const output = join(cwd, ".next/standalone", relative(join(packages, "../../.."), cwd));
  await using app = await start(process.execPath, ["server.js"], {
    cwd: output,
    env: { ...env, HOSTNAME: "127.0.0.1", PORT: String(port) },
  });
  await app.line(/Ready in/, { timeoutMs });
  await expectRunsApi(`${url}/api/agents`);
  await expectChat(url, "standalone");
  const page = await (await fetch(`${url}/api/agents/console`)).text();
  const script = await fetch(`${url}/api/agents/${/src="(.*?)"/.exec(page)?.[1]}`);
  expect(await script.text()).toContain("Inbox");
}, 400_000);
