/** `createApp` with a `p2p` cluster, where the app has no coordinator of its own. */
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { type AppOptions, createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { serveWorker, type WorkerServer } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Command, entrypoint, workflow } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Connected to worker", "use positional replay");

const region = "eu-west-1";
const define = (place: string) => ({
  where: entrypoint("where", () => place),
  digest: workflow({ name: "digest", schedule: { cron: "* * * * * *" } }, () => place),
  ask: entrypoint("ask", (_: number, context) => context.interrupt("ok?")),
  save: workflow({ name: "save", key: () => "page", debounceMs: 60_000, concurrency: 1 }, (text: string) => text),
  nap: entrypoint("nap", (ms: number, context) => context.sleep(ms)),
  hang: entrypoint("hang", (_: number, { signal }) => once(signal, "abort")),
});

let folder: string;
let store: string;
let peers: string[];
let peer: WorkerServer;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-app-peers-"));
  store = `sqlite://${folder}/runs.db?region=${region}`;
  peers = await freeAddresses(1);
  const options = { listen: peers[0]!, store, region, graphs: define("peer"), drainMs: 0 };
  peer = await serveWorker({ ...options, peer: { peers, consensus: "store" } });
});

afterAll(async () => {
  await peer.close();
  await rm(folder, { recursive: true, force: true });
});

async function start(options: Pick<AppOptions, "residency"> = {}) {
  const cluster = new ClusterConfig({ topology: "p2p", peers, consensus: "store" });
  const app = createApp({ graphs: define("app"), store, cluster, region, ...options });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return app;
}

test("the peers execute an app's runs, which its runs API and handler show", async () => {
  const app = await start();
  expect(await app.graphs.where.invoke(1, { threadId: "a", runId: "a" })).toBe("peer");
  await app.graphs.ask.invoke(1, { threadId: "b" });
  expect(await app.graphs.ask.invoke(new Command({ resume: "yes" }), { threadId: "b" })).toBe("yes");
  expect((await app.runs.get("a")).status).toBe("succeeded");
  const response = await app.handler({ access: "open" })(new Request("http://localhost/runs/a"));
  expect(await response.json()).toMatchObject({ status: "succeeded" });
});

test("the peers fire a workflow's schedule", async () => {
  const { runs } = await start();
  const lastRunId = async () => (await runs.schedules()).find(({ isDeclared }) => isDeclared)?.lastRunId;
  await until(lastRunId, { what: "a tick" });
  expect((await runs.wait((await lastRunId())!)).output).toBe("peer");
});

test("the app's residency rule reaches the peers by every route", async () => {
  const app = await start({ residency: "eu" });
  const run = { graph: "where", input: 1 };
  await app.graphs.where.invoke(1, { threadId: "invoked", runId: "invoked" });
  await app.runs.submit({ ...run, runId: "submitted" });
  const body = JSON.stringify({ ...run, runId: "posted" });
  const headers = { "content-type": "application/json" };
  await app.handler({ access: "open" })(new Request("http://localhost/runs", { method: "POST", headers, body }));
  await using saver = SqliteSaver.fromUrl(store);
  const inEu = { regions: expect.arrayContaining(["eu"]) };
  for (const runId of ["invoked", "submitted", "posted"])
    expect((await saver.getRun(runId))?.spec.residency, runId).toEqual(inEu);
  const schedule = await app.runs.putSchedule({ scheduleId: "yearly", cron: "0 0 1 1 *", run });
  expect(schedule.run.context?.residency).toEqual(inEu);
  await expect(app.runs.submit({ ...run, context: { residency: "us" } })).rejects.toEqual(
    errorWith("ResidencyViolation"),
  );
});

test.each([
  ["nap", "interrupted"],
  ["hang", "running"],
] as const)("close() tells the caller of %s, which is %s, that the run continues", async (name, expected) => {
  const app = await start();
  const answer = app.graphs[name].invoke(3_600_000, { threadId: name, runId: name }).catch((thrown) => thrown);
  const status = async () => (await app.runs.get(name).catch(() => undefined))?.status;
  await until(async () => (await status()) === expected, { what: `the run to be ${expected}` });
  await app.close({ drainMs: 0 });
  expect(await answer).toEqual(errorWith("Unavailable"));
});

test("the peers keep a key's runs in a line, also those of the runs API", async () => {
  const { graphs, runs } = await start();
  const draft = await graphs.save.submit("draft");
  expect((await runs.get(draft.id)).waiting).toMatchObject({
    reason: "start",
    input: "draft",
    line: { value: "page" },
  });
  expect((await graphs.save.submit("again", { whenBusy: "join" })).id).toBe(draft.id);
  const { runId } = await runs.submit({ graph: "save", input: "final", delayMs: 10 });
  expect(await graphs.save.run(runId).result()).toBe("final");
  await expect(draft.result()).rejects.toEqual(errorWith("Cancelled", { reason: "replaced" }));
});
