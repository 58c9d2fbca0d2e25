// @isolate loads the package with Node's own loader
/** Stops a cluster of the previous release in the middle of its runs, migrates its store, and starts this release. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { importFrom } from "../../integration/compatibility/checkout.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { migrate } from "../../support/migrate.ts";
import { createDatabase } from "../../support/postgres.ts";
import { start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, previousRelease } from "../../support/releases.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { createProgram } from "./unchanged-program.ts";

const timeoutMs = 90_000;
/** A short delay passes in the worker, and a long one may be stored as a wait. */
const retryDelaysMs = [4_000, 12_000];

test.each(sampled(["SIGKILL", "SIGTERM"] as const))(
  "after %s, this release continues the task, retry and turn that the previous one began",
  async (signal) => {
    const [store, folder] = [await createDatabase(), createProject({ effects: "" })];
    const lines = () => readFileSync(join(folder, "effects"), "utf8").split("\n");
    const effects = (name: string) =>
      lines().flatMap((line) => (line.startsWith(`${name}: `) ? line.split(": ")[1]! : []));
    const waitFor = (...wanted: string[]) =>
      until(() => wanted.every((line) => lines().includes(line)), { what: () => `${wanted} in ${lines()}`, timeoutMs });

    const previous = await startCluster("previous", store, folder);
    await previous.app.graphs.order.submit({}, { runId: "order" });
    for (const delayMs of retryDelaysMs) await previous.app.graphs.flaky.submit(delayMs, { runId: `flaky-${delayMs}` });
    // The upgrade breaks off this response, and the page then resumes it.
    void (await previous.app.graphs.turn("Refund it.", { user: "ann", threadId: "chat" }))
      .text()
      .catch(() => undefined);
    await waitFor("order: pack on previous", "turn: refund on previous");
    await waitFor(...retryDelaysMs.map((delayMs) => `flaky ${delayMs}: send on previous`));
    previous.worker.signal(signal);
    await previous.worker.exited;
    await previous.app.close({ drainMs: 0 });
    await using saver = new PostgresSaver({ url: store });
    await migrate(saver);

    const { order, flaky, turn } = (await startCluster("current", store, folder)).app.graphs;
    await waitFor("turn: refund on current");
    const resumed = await turn.resume("chat", { user: "ann" });
    writeFileSync(join(folder, "go"), "");

    expect(await order.run("order").result()).toEqual({ cents: 700, at: new Date(0) });
    expect(effects("order")).toEqual(["charge on previous", "pack on previous", "pack on current"]);
    for (const delayMs of retryDelaysMs) {
      expect(await flaky.run(`flaky-${delayMs}`).result()).toBe("sent");
      expect(effects(`flaky ${delayMs}`).filter((effect) => effect !== "send on previous")).toEqual([
        "charge on previous",
        "send on current",
      ]);
    }
    expect(await resumed.text()).toMatch(/"toolName":"look".*"toolName":"refund".*"type":"finish"/s);
    await waitFor("turn: save on current");
    expect(effects("turn")).toEqual([
      ...["model 0", "look", "model 1", "refund"].map((step) => `${step} on previous`),
      ...["refund", "model 2", "save"].map((step) => `${step} on current`),
    ]);
  },
  240_000,
);

/** Starts a worker process, and a backend in this process. */
async function startCluster(version: "previous" | "current", store: string, folder: string) {
  const checkout = version === "current" ? root : checkoutRelease(previousRelease);
  const workers = await freeAddresses(1);
  const flags = ["--listen", workers[0]!, "--store", store, "--drain-ms", "200"];
  const module = join(import.meta.dirname, "unchanged-program.ts");
  const worker = await start(
    process.execPath,
    [join(checkout, "bin/agentmatic-worker.ts"), ...flags, "--graphs", module],
    {
      cwd: folder,
      env: { CHECKOUT: checkout, FOLDER: folder, LABEL: version },
    },
  );
  onTestFinished(() => worker[Symbol.asyncDispose]());
  await worker.line(/listening on/, { timeoutMs });

  const { createApp }: typeof import("../../../adapters/app/mod.ts") = await importFrom(
    checkout,
    "adapters/app/mod.ts",
  );
  const { ClusterConfig } = await importFrom(checkout, "adapters/cluster/mod.ts");
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers });
  const graphs = await createProgram(checkout, folder, "the backend");
  const app = createApp({ name: folder, graphs, store, cluster, logger: { log() {} } });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return { app, worker };
}
