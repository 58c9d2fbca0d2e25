/** `agentmatic check`, on every runtime and store. */
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import postgres from "postgres";
import { expect, onTestFinished, test, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { raceWaits, type Saver, workflow } from "../../../src/mod.ts";
import { bundled } from "../../support/bundle.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { startRedis } from "../../support/redis.ts";
import { type RuntimeName, runtimes } from "../../support/runtimes.ts";
import { MemoryBucket } from "../../support/s3/s3-memory-bucket.ts";
import { until } from "../../support/wait.ts";

const moduleUrl = (path: string) => JSON.stringify(new URL(`../../../${path}`, import.meta.url));
const config = `import process from "node:process";
import { createApp } from ${moduleUrl("adapters/app/mod.ts")};
import { workflow } from ${moduleUrl("src/mod.ts")};
const order = workflow({ name: "order", patches: ["receipts"] }, async (_, ctx) => {
  console.log("plain code");
  await ctx.task(process.env.TASK ?? "charge", () => console.log("EXECUTED"));
  await ctx.waitForSignal("packed");
});
export const app = createApp({ graphs: { order } });
await app.start();
setInterval(() => {}, 1000);`;

function defineOrder(taskName: string, patches: string[] = []) {
  return workflow({ name: "order", patches }, async (_: string, ctx) => {
    await ctx.task(taskName, () => patches.length > 0 && ctx.patched("provider"));
    await ctx.waitForSignal("packed");
  });
}

async function pauseOrder(store: Saver | string, patches: string[] = []): Promise<void> {
  await using app = createApp({ graphs: { order: defineOrder("charge", patches) }, store });
  await app.start();
  await app.graphs.order.invoke("secret", { threadId: "t", runId: "order-7", onWait: "return" });
}

function command(runtime: RuntimeName, cwd: string, args: string[], env: Record<string, string | undefined> = {}) {
  const program = runtimes()
    .find(({ name }) => name === runtime)!
    .command([bundled("bin/agentmatic.ts"), ...args]);
  return run(program.cmd, program.args, { cwd, env: { AGENTMATIC_STORE: undefined, DATABASE_URL: undefined, ...env } });
}

/** The output also has what the body has printed. */
function reportIn(output: string): unknown {
  return JSON.parse(/^\{.*$/m.exec(output)?.[0] ?? output);
}

test("checks the exported app on its default store, and never passes a store that it cannot read", async () => {
  const cwd = createProject({ "agentmatic.config.mjs": config });
  const check = (env: Record<string, string | undefined>, ...flags: string[]) =>
    command("node", cwd, ["check", ...flags], env);
  expect(await check({})).toMatchObject({
    code: 1,
    output: expect.stringMatching(/agentmatic\.db.*--allow 'new store'/s),
  });
  expect(await check({}, "--allow=new store")).toMatchObject({ code: 0, output: expect.stringContaining("PASSED") });
  expect(existsSync(join(cwd, "agentmatic.db"))).toBe(false);

  const newKeys = () => `k:${randomBytes(32).toString("base64")}`;
  vi.stubEnv("AGENTMATIC_ENCRYPTION_KEYS", newKeys());
  onTestFinished(() => void vi.unstubAllEnvs());
  await pauseOrder(`sqlite:${join(cwd, "agentmatic.db")}`);
  const [renamed, allowed, withoutKey, withWrongKey] = await Promise.all([
    check({ TASK: "bill" }),
    check({ TASK: "bill" }, "--allow", 'new task "bill"', "--json"),
    check({ AGENTMATIC_ENCRYPTION_KEYS: undefined }),
    check({ AGENTMATIC_ENCRYPTION_KEYS: newKeys() }),
  ]);
  expect(renamed.code).toBe(1);
  for (const text of [
    '1 run: new task "bill" (order-7)',
    'ctx.patched("',
    `--allow 'new task "bill"'`,
    'Patch "receipts"',
    "Store: sqlite:",
  ])
    expect(renamed.output).toContain(text);
  expect(renamed.output).not.toMatch(/EXECUTED|secret/);
  expect([allowed.code, reportIn(allowed.output)]).toMatchObject([0, { ok: true, runs: 1 }]);
  expect([withoutKey.code, withWrongKey.code]).toEqual([1, 1]);
});

async function readOnlyPostgres(): Promise<string> {
  const url = new URL(await createDatabase());
  await pauseOrder(url.href);
  const [sql, role] = [postgres(url.href), `reader_${randomBytes(6).toString("hex")}`];
  await sql.unsafe(`CREATE ROLE ${role} LOGIN PASSWORD 'reader' IN ROLE pg_read_all_data`);
  await sql.unsafe(`ALTER ROLE ${role} SET default_transaction_read_only = on`);
  await sql.end();
  return Object.assign(url, { username: role, password: "reader" }).href;
}

async function redis(): Promise<string> {
  const server = await startRedis();
  onTestFinished(() => server[Symbol.asyncDispose]());
  await pauseOrder(server.url);
  return server.url;
}

test.each([
  ["deno", "Postgres with a read-only role", readOnlyPostgres],
  ["bun", "Redis", redis],
] as const)("works on %s, and on %s", async (runtime, _, prepare) => {
  const cwd = createProject({ "agentmatic.config.mjs": config });
  const { code, output } = await command(runtime, cwd, ["check", "--strict", "--json", "--store", await prepare()]);
  expect(code, output).toBe(0);
  expect(reportIn(output)).toMatchObject({ ok: true, groups: [{ verdict: "continues", examples: ["order-7"] }] });
});

test("names the store without its credentials", async () => {
  const cwd = createProject({ "agentmatic.config.mjs": config });
  const url = await readOnlyPostgres();
  const { output } = await command("node", cwd, ["check", "--store", `${url}?application_name=secret`]);
  const { host, pathname } = new URL(url);
  expect(output).toContain(`Store: postgres://${host}${pathname}\nPASSED`);
});

test("works on S3", async () => {
  const bucket = new MemoryBucket();
  const open = () => new S3Saver({ bucket: "runs", client: bucket.client() });
  await pauseOrder(open());
  await using store = open();
  const { groups } = await createApp({ graphs: { order: defineOrder("bill") }, store }).checkDeploy();
  expect(groups).toMatchObject([{ cause: 'new task "bill"', examples: ["order-7"] }]);
});

test("runs show says which patch a run waits for", async () => {
  const cwd = createProject({ "agentmatic.config.mjs": config });
  const store = `sqlite:${join(cwd, "agentmatic.db")}`;
  await pauseOrder(store, ["provider"]);
  await using app = createApp({ graphs: { order: defineOrder("charge") }, store, logger: { log() {} } });
  await app.start();
  await app.graphs.order.signal("t", "packed");
  await until(async () => (await app.runs.get("order-7")).history.at(-1)?.needs, {
    what: "the hand-off",
  });
  const { output } = await command("node", cwd, ["runs", "show", "order-7", "--store", store]);
  expect(output).toContain('lists "provider" in patches');
});

test("runs show says how to continue a refused run", async () => {
  const cwd = createProject();
  const store = `sqlite:${join(cwd, "runs.db")}`;
  await pauseOrder(store);
  const order = workflow("order", (_: string, ctx) => raceWaits(ctx, { packed: { signal: "packed" } }));
  await using app = createApp({ graphs: { order }, store, logger: { log() {} } });
  await app.start();
  await app.graphs.order.signal("t", "packed");
  await expect(app.graphs.order.run("order-7").result()).rejects.toHaveProperty(
    "details.reason",
    "replay-race-changed",
  );
  const { output } = await command("node", cwd, ["runs", "show", "order-7", "--store", store]);
  expect(output).toMatch(/ctx\.patched.*roll back.*agentmatic runs retry/s);
});
