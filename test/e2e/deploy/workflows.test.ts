import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { planLongRun } from "../../support/runner/long-run.ts";
import { requireProgram } from "../../support/tools.ts";
import { parseYaml } from "./manifests.ts";

const workflows = globSync(".github/workflows/*.yml", { cwd: root });
const read = (path: string) => readFileSync(join(root, path), "utf8");

it("the GitHub workflows pass actionlint", async () => {
  const { path } = requireProgram("actionlint", "actionlint");
  expect(await run(path, workflows, { cwd: root })).toMatchObject({ code: 0, output: "" });
});

it("the workflows run the static checks and every test script", () => {
  const scripts = Object.keys(JSON.parse(read("package.json")).scripts).filter((name) => /^(check$|test:)/.test(name));
  expect(workflows.flatMap((path) => read(path).match(/(?<=script: )\S+/g) ?? []).sort()).toEqual(scripts.sort());
});

interface Job {
  readonly strategy: { readonly matrix: { readonly shard: readonly number[] } };
  readonly with: { readonly shard: string; readonly flag: string; readonly "timeout-minutes": number };
}

const readJob = (file: string, name: string) =>
  parseYaml<{ jobs: Record<string, Job> }>(read(`.github/workflows/${file}`))[0]!.jobs[name]!;

it.each([
  ["ci.yml", "integration"],
  ["weekly.yml", "long"],
])("%s runs every part of its %s job", (file, name) => {
  const job = readJob(file, name);
  const count = Number(job.with.shard.split("/")[1]);
  expect(job.strategy.matrix.shard).toEqual(Array.from({ length: count }, (_, index) => index + 1));
});

it("the weekly test:long selects every case, and ends before its job times out", () => {
  const { shard, flag, "timeout-minutes": timeoutMinutes } = readJob("weekly.yml", "long").with;
  const { share, minutes } = planLongRun([`--shard=${shard}`, flag], false);
  expect(share).toBe(1);
  expect(minutes).toBeLessThan(timeoutMinutes - 30);
});
