/** An app's metrics name its workflows, and count a backlog that no process tracks. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { createDatabase } from "../../support/postgres.ts";

const stores = {
  memory: async () => "memory:",
  sqlite: async () => {
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-backlog-"));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    return `sqlite:${join(folder, "runs.db")}`;
  },
  postgres: createDatabase,
};

test.each(Object.entries(stores))(
  "on %s",
  async (name, open) => {
    // The apps of one process share their counters, so no other test may use these names.
    const sync = workflow({ name: `backlog-sync-${name}`, concurrency: 1 }, (_: number, ctx) => ctx.interrupt("Go?"));
    const billing = workflow(`backlog-billing-${name}`, () => Promise.reject(new Error("down")));
    await using app = createApp({ graphs: { sync, billing }, store: await open(), logger: { log() {} } });
    await app.start();
    for (const n of [1, 2, 3]) await app.graphs.sync.submit(n);
    await app.graphs.sync.submit(4, { delayMs: 3_600_000 });
    await app.runs.wait((await app.graphs.billing.submit({})).id);
    const handler = app.handler({ access: "open" });
    const wanted = [
      new RegExp(`^agentmatic_runs_total\\{status="failed",graph="backlog-billing-${name}"\\} 1$`, "m"),
      new RegExp(`^agentmatic_runs_total\\{status="failed",graph="backlog-sync-${name}"\\} 0$`, "m"),
      new RegExp(`^agentmatic_run_duration_seconds_count\\{graph="backlog-billing-${name}"\\} 1$`, "m"),
      new RegExp(`^agentmatic_backlog_runs\\{graph="backlog-sync-${name}"\\} 2$`, "m"),
      new RegExp(`^agentmatic_backlog_runs\\{graph="backlog-billing-${name}"\\} 0$`, "m"),
      new RegExp(`^agentmatic_backlog_age_seconds\\{graph="backlog-sync-${name}"\\} (?!0$)[\\d.]+$`, "m"),
    ];
    const scrape = async () => await (await handler(new Request("http://localhost/metrics"))).text();
    await expect
      .poll(() => scrape().then((text) => wanted.filter((line) => !line.test(text))), { timeout: 30_000 })
      .toEqual([]);
  },
  120_000,
);
