/** What an app offers the backend that hosts it. test/e2e/runtime/apps/boot-app.test.ts signals real processes. */

import { afterEach, describe, expect, it, onTestFinished, vi } from "vitest";
import { findLifecycle } from "../../../../adapters/app/app-lifecycle.ts";
import { type AppOptions, bootApp } from "../../../../adapters/app/mod.ts";
import { parseTokens, tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { AgentmaticError, MemorySaver, workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";

afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

function create(options: Partial<AppOptions<object>> = {}) {
  const logged: string[] = [];
  const logger = {
    log: (level: string, text: string, fields = {}) => void logged.push(`${level} ${text} ${Object.values(fields)}`),
  };
  const graphs = { double: workflow("double", async (value: number) => value * 2) };
  const app = createReplica({ store: new MemorySaver(), logger, ...options, graphs });
  onTestFinished(() => app.close({ drainMs: 0 }));
  return { app, logged };
}

describe("probes", () => {
  function probesOf({ app }: ReturnType<typeof create>) {
    const access = tokenAccess(parseTokens(`ops ${crypto.randomUUID()} read`));
    const handler = app.handler({ basePath: "/agents", access, hosts: ["shop.example"] });
    const send = (path: string, method = "GET") => handler(new Request(`http://10.0.0.7/agents/${path}`, { method }));
    return { send, statuses: async () => [(await send("healthz")).status, (await send("readyz", "HEAD")).status] };
  }

  it("need no credentials or host name, and follow the start, the store and the drain", async () => {
    const store = new MemorySaver();
    const created = create({ store });
    const { send, statuses } = probesOf(created);
    expect(await statuses()).toEqual([200, 503]);
    await created.app.start();
    const outage = vi.spyOn(store, "identity").mockRejectedValue(new AgentmaticError("Unavailable", "db.internal"));
    expect(await statuses()).toEqual([200, 503]);
    expect(await (await send("readyz")).json()).toEqual({ ok: false });
    outage.mockRestore();
    await until(async () => (await send("readyz")).ok, { what: "readiness" });
    expect((await send("runs")).status).toBe(403);

    const requests = Promise.withResolvers<void>();
    const drained = findLifecycle(created.app)!.drain(60_000, requests.promise);
    expect(await statuses()).toEqual([200, 503]);
    requests.resolve();
    await drained;
    expect(await statuses()).toEqual([200, 503]);
  });

  it("see the start of another evaluation, and open an app that needs no start", async () => {
    const options = { name: crypto.randomUUID(), store: new MemorySaver() };
    await create(options).app.start();
    expect(await probesOf(create(options)).statuses()).toEqual([200, 200]);
    const { send } = probesOf(create({ background: false }));
    await until(async () => (await send("readyz")).ok, { what: "readiness" });
  });
});

describe("a build", () => {
  async function startsWith(env: Record<string, string>, command = ""): Promise<boolean> {
    for (const [name, value] of Object.entries({ npm_lifecycle_event: "", ...env })) vi.stubEnv(name, value);
    vi.spyOn(process, "argv", "get").mockReturnValue(["node", ...command.split(" ")]);
    const { app, logged } = create();
    await app.start();
    const hasStarted = await findLifecycle(app)!.isReady();
    expect(logged.filter((line) => line.includes("AGENTMATIC_BACKGROUND"))).toHaveLength(hasStarted ? 0 : 1);
    return hasStarted;
  }

  it.each([
    [{ npm_lifecycle_event: "vercel-build" }, ""],
    [{ NEXT_PHASE: "phase-production-build" }, ""],
    [{ SVELTEKIT_FORK: "true" }, ""],
    [{}, "/shop/node_modules/.bin/vite build"],
    [{}, "/shop/node_modules/.pnpm/vite@8/node_modules/vite/bin/vite.js --mode staging build"],
    [{}, "C:\\shop\\node_modules\\nuxt\\bin\\nuxt.mjs generate"],
    [{}, "/shop/node_modules/@nuxt/cli/bin/nuxi.mjs build"],
    [{}, "/shop/node_modules/astro/bin/astro.mjs build --verbose"],
    [{}, "/shop/node_modules/@react-router/dev/bin.cjs build"],
  ])("is recognized by %j %s, unless AGENTMATIC_BACKGROUND is true", async (env, command) => {
    expect(await startsWith(env, command)).toBe(false);
    expect(await startsWith({ ...env, AGENTMATIC_BACKGROUND: "TRUE" }, command)).toBe(true);
  });

  it.each([
    "/shop/node_modules/.bin/vite preview --outDir build",
    "/shop/node_modules/@react-router/serve/bin.cjs build",
    "/shop/build/index.js build",
  ])("is not %s", async (command) => {
    expect(await startsWith({}, command)).toBe(true);
  });
});

it("with AGENTMATIC_BACKGROUND=false, an app executes its own runs and leaves the stored ones", async () => {
  const store = new MemorySaver();
  const production = create({ store }).app;
  await production.start();
  const requests = Promise.withResolvers<void>();
  const drained = findLifecycle(production)!.drain(60_000, requests.promise);
  await until(() => findLifecycle(production)!.connection?.drained !== undefined, { what: "the drain" });
  await production.runs.submit({ graph: "double", input: 1, runId: "stored" });
  requests.resolve();
  await drained;

  vi.stubEnv("AGENTMATIC_BACKGROUND", '"false"');
  const { app } = create({ store, background: true });
  expect(await app.graphs.double.invoke(2, { threadId: "own" })).toBe(4);
  await app.start();
  await app.close();
  expect((await store.getRun("stored"))?.state.status).toBe("queued");
  vi.stubEnv("AGENTMATIC_BACKGROUND", "never");
  expect(create).toThrow(invalidField("AGENTMATIC_BACKGROUND"));
});

it("bootApp checks its arguments", async () => {
  const { app } = create();
  await expect(bootApp({ ...app })).rejects.toEqual(invalidField("app"));
  await expect(bootApp(app, { drainMs: -1 })).rejects.toEqual(invalidField("drainMs"));
  await expect(bootApp(app, { closeServer: {} as never })).rejects.toEqual(invalidField("closeServer"));
  await expect(app.runs.get("a")).rejects.toEqual(errorWith("FailedPrecondition"));
});

it("an app with its own store and virtual ports takes no workers, region or residency from the environment", async () => {
  const deployment = { WORKERS: "127.0.0.1:1", RESIDENCY: "eu", REGION: "eu-central-1", STORE_REGION: "eu-central-1" };
  for (const [name, value] of Object.entries(deployment)) vi.stubEnv(`AGENTMATIC_${name}`, value);
  const ports = virtualPorts();
  const trial = workflow("trial", async (_user: string, ctx) => {
    await ctx.sleep(3_600_000);
    return ctx.residency?.regions ?? "anywhere";
  });
  for (const store of [new MemorySaver(), "memory:"]) {
    await using app = createReplica({ graphs: { trial }, store, ports });
    await app.start();
    expect(await ports.settle(app.graphs.trial.submit("ada").then((run) => run.result()))).toBe("anywhere");
  }
});
