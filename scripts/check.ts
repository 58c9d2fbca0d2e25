// Static checks: everything that can be verified without running a test.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { previousRelease } from "../test/support/releases.ts";
import { findBinary } from "../test/support/runtimes.ts";
import { buildIfNeeded } from "./build.ts";
import { buildConsole, checkConsoleTypes } from "./build-console.ts";
import { allOf, command, type Outcome, root } from "./command.ts";
import { checkGenerated } from "./gen.ts";
import { checkLicences } from "./licences.ts";
import { checkPackage } from "./package.ts";
import { checkSiteTypes } from "./site.ts";
import { printFailures, reportResult, runStages, type Stage } from "./stages.ts";
import { exampleNames, installAll } from "./tools.ts";

/** The checks that need nothing beyond `npm ci`. */
const sourceChecks: readonly Stage[] = [
  { name: "types", work: () => command("tsc", ["-p", "tsconfig.json", "--noEmit"]) },
  { name: "format and lint", work: () => command("biome", ["check", "--error-on-warnings"]) },
  { name: "proto lint", work: () => command("buf", ["lint"]) },
  { name: "protos are backward compatible", work: checkProtoCompatibility },
  { name: "generated code is up to date", work: checkGenerated },
  { name: "dependency licences", work: checkLicences },
].map((stage) => ({ ...stage, isConcurrent: true }));

export const staticChecks: readonly Stage[] = [
  ...sourceChecks,
  { name: "install tools and examples", work: installAll },
  { name: "unused files, exports and dependencies", work: checkUnused },
  { name: "floating promises", work: checkFloatingPromises, isConcurrent: true },
  { name: "types of src with web libraries only", work: checkWebTypes, isConcurrent: true },
  { name: "types of the console", work: checkConsoleTypes },
  { name: "types of the site", work: checkSiteTypes },
  { name: "build the console", work: buildConsole },
  { name: "build", work: buildIfNeeded },
  { name: "types of the examples", work: checkExamples },
  { name: "npm package", work: checkPackage, isConcurrent: true },
  { name: "JSR package", work: checkJsr, isConcurrent: true },
];

function checkWebTypes(): Promise<Outcome> {
  return command("tsc", ["-p", "tsconfig.core.json"]);
}

/** This rule analyzes the whole project. It stays out of biome.json, so that linting a single file remains instant. */
async function checkFloatingPromises(): Promise<Outcome> {
  const rule = "nursery/noFloatingPromises";
  const { ok, output } = await command("biome", ["lint", `--only=${rule}`]);
  // Biome reports this rule at the level "info", which does not affect the exit code.
  return { ok: ok && !output.includes(rule), output };
}

function checkUnused(): Promise<Outcome> {
  const knip = join(root, "tools/knip/node_modules/knip/bin/knip.js");
  return command(process.execPath, [knip, "--no-progress", "--treat-config-hints-as-errors"]);
}

/** Compares proto/ with the `buf build` image of the previous release, whose processes may share a cluster with new ones. */
function checkProtoCompatibility(): Promise<Outcome> {
  return command("buf", ["breaking", "--against", join("test", "fixtures", "wire", `${previousRelease}.binpb`)]);
}

async function checkExamples(): Promise<Outcome> {
  const outcomes: Outcome[] = [];
  for (const name of exampleNames()) {
    const project = join("examples", name, "tsconfig.json");
    if (existsSync(join(root, project))) outcomes.push(await command("tsc", ["-p", project, "--noEmit"]));
  }
  return allOf(outcomes);
}

// Deno type-checks every entry point and rejects exports without explicit types.
function checkJsr(): Promise<Outcome> {
  return command(findBinary("deno") ?? "deno", ["publish", "--dry-run", "--allow-dirty", "--quiet"]);
}

if (process.argv[1] === import.meta.filename) {
  const counts = await runStages(staticChecks);
  printFailures(counts.failures);
  reportResult(counts);
}
