// @isolate loads the package with Node's own loader
/** Replaces a worker of the previous release in the middle of its runs. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { importFrom } from "../../integration/compatibility/checkout.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, previousRelease } from "../../support/releases.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { createProgram } from "./unchanged-program.ts";

const timeoutMs = 90_000;

test.each(sampled(["SIGKILL", "SIGTERM"] as const))(
  "after %s, this release continues the task, retry and turn that the previous one began",
  async (signal) => {
    const { app, startWorker, effects, waitFor, finishSteps } = await startBackend();
    const { order, flaky, turn } = app.graphs;
    const replaced = await startWorker("previous");
    const results = Promise.all([
      order!.invoke({}, { threadId: "order" }),
      // A short delay passes in the worker, and a long one may be stored as a wait.
      ...[4_000, 12_000].map((delayMs) => flaky!.invoke(delayMs, { threadId: `flaky-${delayMs}` })),
    ]);
    // The signal breaks off this response, and the page then resumes it.
    void (await turn!("Refund it.", { user: "ann", threadId: "chat" })).text().catch(() => undefined);
    await waitFor("order: pack on previous", "turn: refund on previous");
    await waitFor("flaky 4000: send on previous", "flaky 12000: send on previous");
    await startWorker("current");
    replaced.signal(signal);
    await waitFor("turn: refund on current");
    const resumed = await turn!.resume("chat", { user: "ann" });
    finishSteps();

    expect(await results).toEqual([{ cents: 700, at: new Date(0) }, "sent", "sent"]);
    expect(await resumed.text()).toMatch(/"toolName":"look".*"toolName":"refund".*"type":"finish"/s);
    await waitFor("turn: save on current");
    expect(effects("order")).toEqual(["charge on previous", "pack on previous", "pack on current"]);
    for (const name of ["flaky 4000", "flaky 12000"]) {
      expect(effects(name).filter((effect) => effect !== "send on previous")).toEqual([
        "charge on previous",
        "send on current",
      ]);
    }
    expect(effects("turn")).toEqual([
      ...["model 0", "look", "model 1", "refund"].map((step) => `${step} on previous`),
      ...["refund", "model 2", "save"].map((step) => `${step} on current`),
    ]);
  },
  240_000,
);

async function startBackend() {
  const [store, folder, workers] = [await createDatabase(), createProject({ effects: "" }), await freeAddresses(2)];
  const { createApp }: typeof import("../../../adapters/app/mod.ts") = await importFrom(root, "adapters/app/mod.ts");
  const { ClusterConfig } = await importFrom(root, "adapters/cluster/mod.ts");
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers });
  const graphs = await createProgram(root, folder, "the backend");
  const app = createApp({ name: folder, graphs, store, cluster, logger: { log() {} } });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const lines = () => readFileSync(join(folder, "effects"), "utf8").split("\n");
  return {
    app,
    effects: (name: string) => lines().flatMap((line) => (line.startsWith(`${name}: `) ? line.split(": ")[1]! : [])),
    waitFor: (...wanted: string[]) =>
      until(() => wanted.every((line) => lines().includes(line)), { what: () => `${wanted} in ${lines()}`, timeoutMs }),
    finishSteps: () => writeFileSync(join(folder, "go"), ""),
    async startWorker(version: "previous" | "current") {
      const [checkout, address] =
        version === "current" ? [root, workers[0]!] : [checkoutRelease(previousRelease), workers[1]!];
      const flags = [
        "--listen",
        address,
        "--store",
        store,
        "--graphs",
        join(import.meta.dirname, "unchanged-program.ts"),
      ];
      const env = { CHECKOUT: checkout, FOLDER: folder, LABEL: version };
      const worker = await start(
        process.execPath,
        [join(checkout, "bin/agentmatic-worker.ts"), ...flags, "--drain-ms", "200"],
        {
          cwd: folder,
          env,
        },
      );
      onTestFinished(() => worker[Symbol.asyncDispose]());
      await worker.line(/listening on/, { timeoutMs });
      return worker;
    },
  };
}
