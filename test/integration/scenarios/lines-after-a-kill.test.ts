/** The runs of a killed app continue in order on every store, and on a copy of it, although the next app is sent nothing. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { expect, test } from "vitest";
import { Cluster } from "../../e2e/cluster/support/cluster.ts";
import { bundled } from "../../support/bundle.ts";
import { inApp } from "../../support/in-app.ts";
import { run } from "../../support/process.ts";
import { until } from "../../support/wait.ts";
import { defineKeyedJob, jobs } from "./keyed-job.ts";

const timeoutMs = 90_000;

test.each(["sqlite", "postgres", "redis", "s3", "a copy"] as const)(
  "keys and a limit survive a kill on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind === "a copy" ? "sqlite" : kind);
    const { folder, url } = cluster;
    const child = await cluster.spawn([join(import.meta.dirname, "keyed-job-child.ts"), url, folder]);
    await child.line(/^stuck$/, { timeoutMs });
    await child.kill();
    const copyUrl = `sqlite://${folder}/copy.db`;
    if (kind === "a copy") {
      const args = [bundled("bin/agentmatic.ts"), "store", "copy", "--from", url, "--to", copyUrl];
      await cluster.saver.close();
      expect(await run(process.execPath, args)).toMatchObject({ code: 0, output: expect.stringContaining("complete") });
    }
    const saver = cluster.openStore(kind === "a copy" ? copyUrl : url);
    const app = await inApp({ job: defineKeyedJob(folder) }, saver, undefined, { takeoverMs: 1_000 });

    const readLog = () => readFileSync(join(folder, "log"), "utf8").trim().split("\n");
    await until(() => readLog().length > 2 * jobs.length, { what: "every run", timeoutMs });
    const log = readLog().toSpliced(readLog().indexOf("+a 1"), 1);
    const started = log.filter((_, index) => index % 2 === 0).map((line) => line.slice(1));
    expect(log).toEqual(started.flatMap((id) => [`+${id}`, `-${id}`]));
    expect(started.toSorted((a, b) => a[0]!.localeCompare(b[0]!))).toEqual(jobs.toSorted());
    await app.close();
  },
  3 * timeoutMs,
);
