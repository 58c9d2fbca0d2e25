/** A token's residency rule applies to every run that its holder starts. */
import { afterEach, expect, it } from "vitest";
import { ClusterConfig, connectRuns, parseTokens, serveRuns, tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { callingRuleHeader } from "../../../../src/run/auth/calling-run.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { mentioning } from "../../../support/error-matchers.ts";

const token = (name: string) => `${name}-0123456789abcdef`;
const tokenList = `
app       ${token("app")}       read,run,work
acme      ${token("acme")}      read,run        acme    eu
globex    ${token("globex")}    read,run        globex  us
us-staff  ${token("us-staff")}  read            *       us
se-staff  ${token("se-staff")}  read            *       eu-north-1
auditor   ${token("auditor")}   read,run,work   *       eu-west-1,eu-north-1
`;
const cleanups: (() => Promise<unknown> | unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const echo = new StateGraph({ text: Annotation<string>() })
  .addNode("echo", ({ text }) => ({ text }))
  .addEdge(START, "echo")
  .compile({ name: "echo" });

async function start(region: string, rules: { worker?: string; server?: string } = {}, workerRegion = region) {
  const store = new MemorySaver({ store: new MemoryStore(), region });
  const access = tokenAccess(parseTokens(tokenList));
  const worker = await serveWorker({
    listen: "127.0.0.1:0",
    graphs: [echo],
    store,
    access,
    region: workerRegion,
    residency: rules.worker,
  });
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers,
    token: token("app"),
    region,
    residency: rules.server,
  });
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: config.coordinator(store), access });
  cleanups.push(
    () => worker.close({ drainMs: 0 }),
    () => config.close(),
    () => server.close(),
  );
  const runs = (name: string, declared: { region?: string } = {}) => {
    const client = connectRuns(formatAddress(server.address), { token: token(name), ...declared });
    cleanups.push(() => client.close());
    return client;
  };
  const ruleOf = async (runId: string) => (await store.getRun(runId))?.spec.residency?.regions;
  return { runs, ruleOf, store, local: config.coordinator(store).runs, worker: workers[0]! };
}

const run = { graph: "echo", input: { text: "x" } };

it("applies to a tenant's runs, state updates and forks, and can only be narrowed", async () => {
  const { runs, ruleOf } = await start("eu-west-1");
  const acme = runs("acme");
  await acme.submit({ ...run, runId: "a", threadId: "t" });
  await acme.wait("a");
  const eu = await ruleOf("acme/a");
  expect(eu).toEqual(expect.arrayContaining(["eu-west-1", "eu-north-1"]));
  expect(eu).not.toContain("us-east-1");
  const restrictTo = (...regions: string[]) => ({ context: { residency: { regions } } });
  const wide = acme.submit({ ...run, threadId: "other", ...restrictTo("eu", "us-east-1") });
  await expect(wide).rejects.toMatchObject({
    code: "ResidencyViolation",
    message: mentioning("us-east-1"),
    details: { reason: "caller-rule" },
  });
  await acme.submit({ ...run, runId: "b", threadId: "t", ...restrictTo("eu-west-1") });
  await acme.wait("b");
  // This run requests no rule, so the tenant's wider rule must not replace the thread's.
  await acme.submit({ ...run, runId: "c", threadId: "t" });
  await acme.wait("c");
  expect(await ruleOf("acme/c")).toEqual(["eu-west-1"]);
  await acme.updateState({ threadId: "t", values: { text: "y" }, runId: "d" });
  expect(await ruleOf("acme/d")).toEqual(["eu-west-1"]);
  await acme.fork({ threadId: "t", newThreadId: "u" });
  expect(await ruleOf("acme/u~fork")).toEqual(["eu-west-1"]);
});

it("applies to an unrestricted thread when the tenant forks or resumes it", async () => {
  const { runs, ruleOf } = await start("eu-west-1");
  const app = runs("app");
  await app.submit({ ...run, runId: "acme/a", threadId: "acme/t" });
  await app.wait("acme/a");
  expect(await ruleOf("acme/a")).toBeUndefined();
  const acme = runs("acme");
  await acme.fork({ threadId: "t", newThreadId: "u" });
  expect(await ruleOf("acme/u~fork")).toContain("eu-west-1");
  await acme.resume({ threadId: "t", runId: "b" });
  expect(await ruleOf("acme/b")).toContain("eu-west-1");
  expect(await ruleOf("acme/b")).not.toContain("us-east-1");
});

it("applies to scheduled runs", async () => {
  const { runs, ruleOf } = await start("eu-west-1");
  const acme = runs("acme");
  const wide = { ...run, context: { residency: { regions: ["us"] } } };
  const rejected = acme.putSchedule({ scheduleId: "s", atMs: 0, run: wide });
  await expect(rejected).rejects.toMatchObject({ code: "ResidencyViolation" });
  await acme.putSchedule({ scheduleId: "s", atMs: 0, run });
  const runId = `s@${new Date(0).toISOString()}`;
  await expect.poll(() => ruleOf(`acme/${runId}`)).toContain("eu-west-1");
  expect(await ruleOf(`acme/${runId}`)).not.toContain("us-east-1");
});

it("rejects a run before storing it if the token's rule excludes the store", async () => {
  const { runs, store } = await start("eu-west-1");
  const rejected = runs("globex").submit({ ...run, runId: "a", threadId: "t" });
  await expect(rejected).rejects.toMatchObject({
    code: "ResidencyViolation",
    details: { gate: "admission" },
    message: expect.stringContaining("eu-west-1"),
  });
  expect(await store.getRun("globex/a")).toBeUndefined();
  const regionless = await start("");
  await expect(regionless.runs("acme").submit(run)).rejects.toMatchObject({ code: "ResidencyViolation" });
});

it("applies to a token without a tenant, and denies it direct access to workers", async () => {
  const { runs, ruleOf, worker } = await start("eu-west-1");
  const auditor = runs("auditor");
  await auditor.submit({ ...run, runId: "a" });
  expect(await ruleOf("a")).toEqual(["eu-west-1", "eu-north-1"]);
  const remote = createDialer({ transport: "grpc", token: token("auditor") }).dial(worker);
  cleanups.push(() => remote.close());
  await expect(remote.describe()).rejects.toMatchObject({
    code: "PermissionDenied",
    details: { action: "work" },
  });
});

it("hides pinned content from a reader that is restricted to other regions, whatever region it declares", async () => {
  const { runs } = await start("eu-west-1");
  const app = runs("app");
  for (const [id, context] of [
    ["pinned", { residency: "eu" }],
    ["free", {}],
  ] as const) {
    const input = { text: `${id} content` };
    await app.submit({ graph: "echo", runId: id, threadId: id, input, metadata: input, context });
    await app.wait(id);
    await app.putItem({ namespace: ["notes"], key: id, value: input, context });
    await app.putSchedule({ scheduleId: id, cron: "0 0 1 1 *", run: { graph: "echo", input, context } });
  }
  const canRead = async (reader: typeof app, id: string) => {
    const thread = { threadId: id };
    const reads = [
      reader.wait(id),
      reader.getState(thread),
      reader.getHistory(thread),
      reader.searchRuns({}),
      reader.searchItems({}),
      reader.schedules(),
    ];
    return new Set((await Promise.allSettled(reads)).map((read) => JSON.stringify(read).includes(`${id} content`)));
  };
  for (const declared of [{}, { region: "eu-west-1" }, { region: "eu-north-1" }]) {
    expect(await canRead(runs("us-staff", declared), "pinned")).toEqual(new Set([false]));
    expect(await canRead(runs("us-staff", declared), "free")).toEqual(new Set([true]));
  }
  expect(await canRead(runs("se-staff"), "pinned")).toEqual(new Set([true]));
});

it.each(["worker", "server"])("a %s's default rule binds runs that ask for none", async (where) => {
  const { runs, ruleOf } = await start("eu-west-1", { [where]: "eu" });
  await runs("app").submit({ ...run, runId: "a" });
  expect((await runs("app").wait("a")).run.status).toBe("succeeded");
  expect(await ruleOf("a")).toContain("eu");
  const violation = { code: "ResidencyViolation" };
  await expect(runs("app").submit({ ...run, context: { residency: ["eu", "us"] } })).rejects.toMatchObject(violation);
  // A worker outside its own rule does not start, so only the store is abroad in that case.
  const abroad = (await start("us-east-1", { [where]: "eu" }, where === "worker" ? "eu-west-1" : undefined)).runs(
    "app",
  );
  await expect(abroad.submit(run)).rejects.toMatchObject(violation);
  await expect(abroad.putSchedule({ scheduleId: "s", cron: "0 0 1 1 *", run })).rejects.toMatchObject(violation);
});

it("a server's default rule binds memories", async () => {
  const { runs } = await start("eu-west-1", { server: "eu" });
  await runs("app").putItem({ namespace: ["notes"], key: "k", value: {} });
  expect(await runs("us-staff").searchItems({})).toEqual([]);
  expect(await runs("se-staff").searchItems({})).toHaveLength(1);
});

it.each(["remote", "local"])("a run that a node submits to a %s runs API inherits its rule and owner", async (kind) => {
  const { runs, local, store } = await start("eu-west-1");
  const api = kind === "local" ? local : runs("app");
  const owner = { tenant: "acme", user: "ilse" };
  await new StateGraph({ text: Annotation<string>() })
    .addNode("submit", () => api.submit({ ...run, runId: "child" }).then(() => ({})))
    .addEdge(START, "submit")
    .compile({ name: "parent", region: "eu-west-1", residency: "eu" })
    .invoke({}, owner);
  expect((await store.getRun("child"))?.spec).toMatchObject({
    ...owner,
    residency: { regions: expect.arrayContaining(["eu"]) },
  });
});

it("applies a calling run's rule on a server without authentication", async () => {
  const region = "us-east-1";
  const store = new MemorySaver({ store: new MemoryStore(), region });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [echo], store, region });
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [formatAddress(worker.address)],
    region,
  });
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: config.coordinator(store) });
  cleanups.push(
    () => worker.close({ drainMs: 0 }),
    () => config.close(),
    () => server.close(),
  );
  const submit = async (rule: string) => {
    const headers = { "content-type": "application/json", [callingRuleHeader]: rule };
    const body = JSON.stringify({ graph: "echo", input: { text: "hello" } });
    return await (
      await fetch(`http://${formatAddress(server.address)}/runs`, { method: "POST", headers, body })
    ).json();
  };
  expect(await submit("eu")).toMatchObject({ error: { code: "ResidencyViolation" } });
  expect(await submit("us")).toHaveProperty("runId");
});
