/** `bootApp` in real processes. test/e2e/package has the real Next.js and SvelteKit. */
import { existsSync, mkdirSync, realpathSync, renameSync, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { anyone } from "../../../../src/run/run-record.ts";
import { freePort } from "../../../support/free-port.ts";
import { root } from "../../../support/imports.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { run, start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";
import { type RuntimeName, runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";
import { OtlpCollector } from "../../../support/telemetry/otlp-collector.ts";
import { until } from "../../../support/wait.ts";

const timeoutMs = 120_000;

async function launch(env: Record<string, string>, cwd = createProject(), runtime: RuntimeName = "node") {
  const { command } = runtimes().find(({ name }) => name === runtime)!;
  const { cmd, args } = command([join(import.meta.dirname, "boot-app-child.ts")]);
  const child = await start(cmd, args, { cwd, env: { AGENTMATIC_STORE: "sqlite:./runs.db", ...env } });
  onTestFinished(async () => void (await child.kill()));
  return { child, cwd, finish: (step: string) => writeFileSync(join(cwd, step), "") };
}

async function startShop(...args: Parameters<typeof launch>) {
  const shop = await launch(...args);
  const [, port] = await shop.child.line(/^listening on (\d+)/, { timeoutMs });
  const send = async (method: string, path: string) =>
    await (await fetch(`http://127.0.0.1:${port}${path}`, { method })).text();
  const isRefused = () =>
    new Promise<boolean>((resolve) => {
      const socket = connect(Number(port), "127.0.0.1", () => resolve(!socket.destroy()));
      socket.on("error", () => resolve(true));
    });
  return { ...shop, send, untilRefused: () => until(isRefused, { what: "the port to close", timeoutMs }) };
}

test.each([
  { runtime: "node", host: "closeServer", code: 0 },
  { runtime: "deno", host: "closeServer", code: 0 },
  { runtime: "bun", host: "closeServer", code: 0 },
  { runtime: "node", host: "no listener", code: 0 },
  { runtime: "node", host: "resends", code: 0 },
  { runtime: "node", host: "exits", code: 143 },
] as const)(
  "on $runtime with $host, an open request outlasts SIGTERM and submits a run, and an executing run finishes",
  async ({ runtime, host, code }) => {
    const { child, send, finish, untilRefused } = await startShop({ HOST: host }, undefined, runtime);
    await send("POST", "/orders/slow");
    const checkout = send("POST", "/checkout");
    for (const step of ["packed", "paid"]) await child.line(new RegExp(`waiting for ${step}`));
    child.signal("SIGTERM");
    await untilRefused();
    finish("paid");
    expect(await checkout).toBe("paid late");
    finish("packed");
    expect(await child.exited).toEqual({ code, signal: null });
    expect(child.output).toContain("shipped slow");
    expect(child.output).not.toMatch(/error/i);
  },
  timeoutMs,
);

test.each(
  sampled(
    [
      { runtime: "node", host: "works after its requests" },
      { runtime: "deno", host: "works after its requests" },
      { runtime: "bun", host: "works after its requests" },
      { runtime: "node", host: "works after its requests, and exits" },
    ] as const,
    2,
    1,
  ),
)(
  "on $runtime, a host that $host can submit a run, which does not keep the process and is released to the next",
  async ({ runtime, host }) => {
    const { child, cwd, send, finish } = await startShop({ HOST: host, DRAIN_MS: "600000" }, undefined, runtime);
    await send("POST", "/orders/slow");
    await child.line(/waiting for packed/);
    child.signal("SIGTERM");
    await child.line(/waiting for flushed/);
    finish("packed");
    await child.line(/^shipped slow/);
    finish("flushed");
    expect(await child.exited).toEqual({ code: 0, signal: null });
    await using store = new SqliteSaver({ path: join(cwd, "runs.db") });
    expect(await store.listRuns({ statuses: ["queued"], limit: 9 })).toMatchObject([
      { state: { coordinator: anyone } },
    ]);
    await (await launch({}, cwd)).child.line(/^shipped afterwards/, { timeoutMs });
  },
  timeoutMs,
);

test.each(sampled(["/express", "/by-api", "/by-handle", "/with-child"], 2))(
  "a request to %s whose run starts after SIGTERM gets its result",
  async (path) => {
    const { child, send, finish, untilRefused } = await startShop({ HOST: "closeServer", DRAIN_MS: "600000" });
    const answer = send("POST", path);
    await child.line(/waiting for paid/);
    child.signal("SIGTERM");
    await untilRefused();
    finish("paid");
    expect(await answer).toBe("shipped");
    expect(await child.exited).toEqual({ code: 0, signal: null });
  },
  timeoutMs,
);

test.each([
  { when: "drainMs has passed", env: { HOST: "closeServer", DRAIN_MS: "200" }, code: 0 },
  { when: "the host exits with a failure", env: { HOST: "fails" }, code: 7 },
  { when: "the host exits with process.exitCode", env: { HOST: "sets a code and exits", DRAIN_MS: "600000" }, code: 7 },
  { when: "the drain of a failed host ends", env: { HOST: "sets a code", DRAIN_MS: "200" }, code: 7 },
])(
  "a request and a run that never end do not keep the process once $when",
  async ({ env, code }) => {
    const { child, send } = await startShop(env as Record<string, string>);
    await send("POST", "/orders/slow");
    send("POST", "/checkout").catch(() => undefined);
    for (const step of ["packed", "paid"]) await child.line(new RegExp(`waiting for ${step}`));
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code, signal: null });
  },
  timeoutMs,
);

test(
  "while the store is away at boot the host serves, calls throw Unavailable, and stored runs resume when it is back",
  async () => {
    const database = new URL(await createDatabase());
    const first = await startShop({ AGENTMATIC_STORE: database.href, DRAIN_MS: "0" });
    await first.send("POST", "/orders/slow");
    await first.child.line(/waiting for packed/);
    await first.child.stop(timeoutMs);
    first.finish("packed");

    const port = await freePort();
    const relayed = Object.assign(new URL(database), { port: String(port) });
    const { child, send } = await startShop({ AGENTMATIC_STORE: relayed.href }, first.cwd);
    expect([await send("GET", "/"), await send("POST", "/orders/1")]).toEqual(["home", "Unavailable"]);
    await child.line(/Store is unreachable/, { timeoutMs });

    const relay = createServer((client: Socket) => {
      const upstream = connect(Number(database.port), database.hostname);
      client.pipe(upstream).pipe(client);
      for (const socket of [client, upstream]) socket.on("error", () => undefined);
    }).listen(port, "127.0.0.1");
    onTestFinished(() => void relay.close());
    await child.line(/^shipped slow/, { timeoutMs });
    await send("POST", "/orders/1");
    await child.line(/^shipped 1/);
    expect(await child.stop(timeoutMs)).toEqual({ code: 0, signal: null });
  },
  timeoutMs,
);

test(
  "in Next.js's standalone folder, the default store is above .next, unless a file is already there",
  async () => {
    const project = realpathSync(createProject());
    const standalone = join(project, ".next/standalone/apps/shop");
    mkdirSync(standalone, { recursive: true });
    const [above, inside] = [join(project, "agentmatic.db"), join(standalone, "agentmatic.db")];
    const first = await startShop({ AGENTMATIC_STORE: "" }, standalone);
    await first.child.stop(timeoutMs);
    expect([existsSync(above), existsSync(inside)]).toEqual([true, false]);
    renameSync(above, inside);
    const second = await startShop({ AGENTMATIC_STORE: "" }, standalone);
    expect(second.child.output).toContain(inside);
    expect(existsSync(above)).toBe(false);
  },
  timeoutMs,
);

test(
  "replicas export under identities of their own, and only one that executes runs counts as a worker",
  async () => {
    await using collector = await OtlpCollector.start();
    const env = { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url, DRAIN_MS: "0" };
    const countsAsWorker = [];
    for (const workers of ["", `127.0.0.1:${await freePort()}`]) {
      const { child, send } = await startShop({ ...env, AGENTMATIC_WORKERS: workers });
      await send("POST", "/orders/1");
      countsAsWorker.push(/^agentmatic_info/m.test(await send("GET", "/agents/metrics")));
      await child.stop(timeoutMs);
      expect(child.output.match(/start that before the app/g)).toHaveLength(1);
    }
    expect(countsAsWorker).toEqual([true, false]);
    expect(new Set(collector.spans.map(({ resource }) => resource["service.instance.id"])).size).toBe(2);
  },
  timeoutMs,
);

test(
  "an app without workers or a handler loads no RPC, HTTP or sign-in library",
  async () => {
    const script = `import { registerHooks } from "node:module";
      const urls = [];
      registerHooks({ resolve: (name, context, next) => (urls.push(name), next(name, context)) });
      const { workflow } = await import("./src/mod.ts");
      const { createApp } = await import("./adapters/app/mod.ts");
      const app = createApp({ graphs: { job: workflow("job", async () => 1) }, store: "memory:" });
      await app.start();
      await app.graphs.job.invoke(0, { threadId: "t" });
      await app.close();
      console.log(urls.filter((name) => /^(hono|jose|@connectrpc|@bufbuild)/.test(name)).join() || "none");`;
    const { output } = await run(process.execPath, ["--input-type=module", "-e", script], { cwd: root, timeoutMs });
    expect(output.trim()).toBe("none");
  },
  timeoutMs,
);

test(
  "a bad setting still throws at boot",
  async () => {
    const { child } = await launch({ AGENTMATIC_STORE: "postgress://db" });
    expect(await child.exited).toEqual({ code: 1, signal: null });
    expect(child.output).toContain("must be the URL of a store");
  },
  timeoutMs,
);
