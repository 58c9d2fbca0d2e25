// Runs the quick tier, the integration tier (--integration), or both with many more cases (--long).
// --deploy runs the tests that build images and install the chart, and --models those that run real models.
// A long run takes --minutes=N and --seed=N. Any other argument is passed to vitest, and all but --shard=I/N skip the static checks.
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, sep } from "node:path";
import { planLongRun } from "../test/support/long-run.ts";
import { buildIfNeeded } from "./build.ts";
import { buildConsole } from "./build-console.ts";
import { packageChecks, sourceChecks } from "./check.ts";
import { command, root } from "./command.ts";
import { type Counts, type Failure, printStage, runStages, type Stage } from "./stages.ts";
import { install, installAll } from "./tools.ts";

/** The fields of vitest's JSON report that this script reads. */
interface Report {
  success: boolean;
  testResults: {
    name: string;
    status: string;
    message: string;
    startTime: number;
    endTime: number;
    assertionResults: { status: string; fullName: string; failureMessages: string[] | null }[];
  }[];
}

/** Limits for the summary of failed tests. */
const shown = { tests: 5, lines: 3, chars: 200 } as const;

const modes = ["long", "integration", "deploy", "models"] as const;
const args = process.argv.slice(2);
const mode = modes.find((name) => args.includes(`--${name}`)) ?? "quick";
const isOwnArg = (arg: string) => arg === `--${mode}` || (mode === "long" && /^--(minutes|seed)(=|$)/.test(arg));
const vitestArgs = args.filter((arg) => !isOwnArg(arg));
const isFiltered = vitestArgs.some((arg) => !arg.startsWith("--shard="));
const longRun = mode === "long" ? planLongRun(args, isFiltered) : undefined;
process.env.AGENTMATIC_TEST_TIER = mode === "long" ? "" : mode;
if (longRun)
  Object.assign(process.env, { AGENTMATIC_TEST_LONG: "1", AGENTMATIC_TEST_LONG_RUN: JSON.stringify(longRun) });

printSeed();
const counts = await runStages(selectStages());
const tests = await runTests();
printFailures(counts.failures);
printSeed();
for (const key of ["passed", "failed", "skipped"] as const) counts[key] += tests[key];
console.log(
  `${counts.passed} passed, ${counts.failed} failed${counts.skipped > 0 ? `, ${counts.skipped} skipped` : ""}`,
);
process.exitCode = counts.failed > 0 ? 1 : 0;

function printSeed(): void {
  if (!longRun) return;
  const { seed, minutes, share } = longRun;
  const flags = [`--seed=${seed}`, ...(minutes === undefined ? [] : [`--minutes=${minutes}`]), ...vitestArgs];
  const percent = Number((100 * share).toPrecision(2));
  console.log(`Seed ${seed}, with ${percent}% of the long cases. Repeat with: npm run test:long -- ${flags.join(" ")}`);
}

function selectStages(): Stage[] {
  const build = { name: "build", work: buildIfNeeded };
  // The build embeds the console. If a test built that later, dist would be replaced while others use it.
  const fullBuild = [{ name: "console", work: buildConsole }, build];
  if (mode === "deploy") return [{ name: "runtimes", work: async () => install(["runtimes"]) }, ...fullBuild];
  if (mode === "models") return [{ name: "models", work: async () => install(["models"]) }];
  // In a filtered run, each test installs the tools it needs on first use.
  if (isFiltered) return mode === "quick" ? [build] : fullBuild;
  if (mode === "quick") return [...sourceChecks, { ...build, isConcurrent: true }];
  // The static checks would find the same as in the other tiers.
  if (mode === "long") return [{ name: "install tools and examples", work: installAll }, ...fullBuild];
  return [...packageChecks];
}

async function runTests(): Promise<Counts> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-report-"));
  try {
    const file = join(folder, "report.json");
    const installLog = join(folder, "installed");
    // With a budget, vitest.config.ts lists these reporters beside the one that keeps the time.
    const hasBudget = longRun?.minutes !== undefined;
    const reporters = [...(hasBudget ? [] : ["--reporter=default", "--reporter=json"]), `--outputFile.json=${file}`];
    const env = { AGENTMATIC_TEST_INSTALL_LOG: installLog };
    const runVitest = () => command("vitest", ["run", ...reporters, ...vitestArgs], { show: true, env });
    let { ok } = await runVitest();
    if (!ok && isFiltered && !hasBudget && existsSync(installLog)) {
      console.log("Installing tools during the run may have caused timeouts. Running the selected tests once more.");
      ({ ok } = await runVitest());
    }
    const report = readReport(file);
    if (hasBudget) report.testResults = report.testResults.flatMap(ignoreInterruption);
    if (report.testResults.length === 0 && mode !== "long") {
      const other = mode === "quick" ? "npm run test:integration" : "npm test";
      console.log(`No test file of the ${mode} tier ran. Try: ${other} -- ${vitestArgs.join(" ")}`);
    }
    const counts = count(report);
    printFailures(listFailures(report));
    // Errors outside every test (a leaked rejection, no test file found) have no count of their own.
    if (!ok && counts.failed === 0) counts.failed = 1;
    return counts;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function readReport(file: string): Report {
  try {
    return JSON.parse(readFileSync(file, "utf8")) as Report;
  } catch {
    console.log("vitest exited without writing a report.");
    return { success: false, testResults: [] };
  }
}

/** The report has each file that the budget has cut off or left out as failed, without an error. */
function ignoreInterruption(result: Report["testResults"][number]): Report["testResults"] {
  const { message, assertionResults } = result;
  if (message || assertionResults.some(({ status }) => status === "failed")) return [result];
  return assertionResults.length === 0 ? [] : [{ ...result, status: "passed" }];
}

function listFailures({ testResults }: Report): Failure[] {
  return testResults.flatMap(({ name, status, message, assertionResults }) => {
    const file = relative(root, name);
    const failed = assertionResults.filter((test) => test.status === "failed");
    if (failed.length === 0) return status === "failed" ? [{ title: file, text: message }] : [];
    return failed.map((test) => ({ title: `${file}: ${test.fullName}`, text: test.failureMessages?.[0] ?? "" }));
  });
}

/** Repeats failures and their replay commands, because CI often keeps only the end of a long log. */
function printFailures(failures: readonly Failure[]): void {
  for (const { title, text } of failures.slice(0, shown.tests)) {
    console.log(`FAIL ${title}`);
    const lines = text.split("\n").filter((line, at) => at < shown.lines || line.includes("AGENTMATIC_TEST_SEED"));
    for (const line of lines) console.log(`     ${line.slice(0, shown.chars)}`);
  }
}

function count(report: Report): Counts {
  const total: Counts = { passed: 0, failed: 0, skipped: 0 };
  const folders = new Map<string, { counts: Counts; ms: number }>();
  for (const result of report.testResults) {
    const name = relative(root, result.name).split(sep).slice(0, 2).join("/");
    const entry = folders.get(name) ?? { counts: { passed: 0, failed: 0, skipped: 0 }, ms: 0 };
    folders.set(name, entry);
    entry.ms += result.endTime - result.startTime;
    const statuses = result.assertionResults.map(({ status }) => status);
    // A file that could not be loaded has no tests to fail.
    if (result.status === "failed" && !statuses.includes("failed")) statuses.push("failed");
    for (const status of statuses) {
      const key = status === "passed" || status === "failed" ? status : "skipped";
      entry.counts[key]++;
      total[key]++;
    }
  }
  for (const [name, { counts, ms }] of folders) {
    const { passed, failed, skipped } = counts;
    printStage(
      failed === 0,
      `${name}: ${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ""}`,
      ms,
    );
  }
  return total;
}
