// Checks the current commit and publishes it to npm and JSR. Without --publish, this is a dry run.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { findBinary } from "../test/support/runtimes.ts";
import { staticChecks } from "./check.ts";
import { command, type Outcome, root } from "./command.ts";
import { npmCommand } from "./install/locked.ts";
import { runStages, type Stage } from "./stages.ts";
import { install } from "./tools.ts";

interface Manifest {
  readonly version: string;
  readonly repository?: { readonly url?: string };
}

/** Lists the problems in the manifests and changelog that block a release. */
export function findReleaseProblems(npm: Manifest, jsr: Manifest, changelog: string, publish: boolean): string[] {
  const { version } = npm;
  const problems: string[] = [];
  if (jsr.version !== version) problems.push(`deno.json has version ${jsr.version}, package.json ${version}`);
  const dated = new RegExp(`^## ${version.replaceAll(".", "\\.")} \\(\\d{4}-\\d{2}-\\d{2}\\)$`, "m");
  if (publish && !dated.test(changelog)) {
    problems.push(`CHANGELOG.md has no "## ${version} (YYYY-MM-DD)": rename "Unreleased"`);
  }
  // npm rejects the package unless this URL matches the repository that built it.
  if (publish && !npm.repository?.url) problems.push("package.json has no repository.url, which provenance needs");
  return problems;
}

function stages(publish: boolean): Stage[] {
  const [npm, ...first] = npmCommand();
  const deno = findBinary("deno") ?? "deno";
  const dry = publish ? [] : ["--dry-run"];
  return [
    { name: "versions, changelog and repository agree", work: async () => checkMetadata(publish) },
    { name: "working tree is clean", work: checkWorkingTree },
    { name: "no known vulnerabilities in dependencies", work: () => auditDependencies(publish) },
    ...staticChecks,
    {
      name: publish ? "published to npm" : "npm publish dry run",
      // Provenance is signed by the CI service, so publishing only works from CI.
      work: () => command(npm, [...first, "publish", "--access", "public", ...(publish ? ["--provenance"] : dry)]),
    },
    {
      name: publish ? "published to JSR" : "JSR publish dry run",
      work: () => command(deno, ["publish", "--quiet", ...(publish ? [] : ["--allow-dirty"]), ...dry]),
    },
  ];
}

async function checkMetadata(publish: boolean): Promise<Outcome> {
  const text = (name: string) => readFileSync(join(root, name), "utf8");
  const [npm, jsr] = ["package.json", "deno.json"].map((name) => JSON.parse(text(name)) as Manifest);
  const problems = findReleaseProblems(npm!, jsr!, text("CHANGELOG.md"), publish);
  return { ok: problems.length === 0, output: problems.map((line) => `${line}\n`).join("") };
}

async function auditDependencies(publish: boolean): Promise<Outcome> {
  const [npm, ...first] = npmCommand();
  const outcome = await command(npm, [...first, "audit", "--omit=dev"]);
  // Registry mirrors may not support audits. That blocks publishing, but not a dry run.
  const unknown = !outcome.ok && outcome.output.includes("audit endpoint returned an error");
  if (publish || !unknown) return outcome;
  return { ok: false, skipped: true, output: "This registry does not support npm audit. Use one that does." };
}

async function checkWorkingTree(): Promise<Outcome> {
  const { ok, output } = await command("git", ["status", "--porcelain"]);
  return { ok: ok && output === "", output };
}

if (process.argv[1] === import.meta.filename) {
  // The stages need the path of Deno. A failed installation is reported by the package checks.
  install(["runtimes"]);
  const publish = process.argv.includes("--publish");
  // Nothing is published once anything has failed.
  for (const stage of stages(publish)) {
    const { failed } = await runStages([stage]);
    if (failed > 0) process.exit(1);
  }
  console.log(publish ? "Published. Tag the commit with its version." : "Dry run complete. Pass --publish to publish.");
}
