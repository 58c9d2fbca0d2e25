/**
 * A backend that keeps each request's tenant in an `AsyncLocalStorage`, and does everything for the first time in Acme's request.
 * It prints the tenants that its runs and callbacks have seen. The arguments are `in-process`, `workers` or `cluster`, and a folder.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import process from "node:process";
import { until } from "../../../support/wait.ts";

const [mode, folder] = process.argv.slice(2);
const tenant = new AsyncLocalStorage<string>();
const seen = new Map<string, Set<string>>();
const note = (place: string) => void seen.set(place, (seen.get(place) ?? new Set()).add(tenant.getStore() ?? "nobody"));

async function load() {
  const { workflow } = await import("../../../../src/mod.ts");
  const { silentLogger } = await import("../../../../src/ports.ts");
  const { createApp } = await import("../../../../adapters/app/mod.ts");
  const { ClusterConfig } = await import("../../../../adapters/cluster/mod.ts");
  const { SqliteSaver } = await import("../../../../adapters/sqlite/mod.ts");
  const runtime = process.versions.bun ? "bun" : process.versions.deno ? "deno" : "node";
  const { serveWorker } = (await import(
    `../../../../adapters/${runtime}/mod.ts`
  )) as typeof import("../../../../adapters/node/mod.ts");
  const child = workflow("child", () => note("child"));
  const define = (options: Omit<Parameters<typeof workflow>[0] & object, "name"> = {}) =>
    workflow({ name: "report", cleanup: () => note("cleanup"), ...options }, async (_month: string, ctx) => {
      await ctx.task("query", () => note("task"));
      await ctx.task("switch", () => tenant.enterWith("a run's own"));
      await ctx.runChild(child, undefined);
      await ctx.sleep(1_100);
      await ctx.task("send", () => note("after a sleep"));
      throw new Error("Failed, so that the cleanup handler runs");
    });
  const tick = workflow({ name: "tick", schedule: { cron: "* * * * * *" } }, () => note("schedule"));
  const [graphs, path] = [{ report: define(), child, tick }, `${folder}/runs.db`];
  const onRunEnd = () => {
    note("onRunEnd");
    tenant.enterWith("a callback's own");
  };
  const common = { store: `sqlite:${path}`, graphs };
  const worker = mode === "in-process" ? undefined : await serveWorker({ ...common, listen: "127.0.0.1:0" });
  const workers = worker && { topology: "coordinator-worker" as const, workers: [`127.0.0.1:${worker.address.port}`] };
  if (workers && mode === "cluster") {
    const cluster = new ClusterConfig({ ...workers, onRunEnd, logger: silentLogger });
    const checkpointer = new SqliteSaver({ path });
    await cluster
      .coordinator(checkpointer)
      .runs.putSchedule({ scheduleId: "s", cron: "* * * * * *", run: { graph: "tick" } });
    return define({ cluster, checkpointer });
  }
  const app = createApp({ ...common, onRunEnd, logger: silentLogger, cluster: workers && new ClusterConfig(workers) });
  await app.start();
  return app.graphs.report;
}

let loading: ReturnType<typeof load> | undefined;
async function handleRequest(threadId: string): Promise<void> {
  loading ??= load();
  await (await loading).invoke("May", { threadId }).catch(() => undefined);
  note(`caller ${threadId}`);
}

await Promise.all(["acme", "globex"].map((name) => tenant.run(name, () => handleRequest(name))));
await until(() => seen.has("schedule") && seen.has("onRunEnd"), { what: "a tick and a report" });
console.log(`seen: ${JSON.stringify(Object.fromEntries([...seen].map(([place, names]) => [place, [...names]])))}`);
process.exit(0);
