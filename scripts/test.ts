// Runs the quick tier, the integration tier (--integration), or both with many more cases (--long).
// --deploy runs the tests that build images and install the chart, and --models those that run real models.
// A long run takes --minutes=N and --seed=N. Any other argument is passed to vitest.
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, sep } from "node:path";
import { planLongRun } from "../test/support/runner/long-run.ts";
import type { Selection } from "../test/support/runner/tier.ts";
import { buildIfNeeded } from "./build.ts";
import { buildConsole } from "./build-console.ts";
import { command, root } from "./command.ts";
import { type Counts, type Failure, printFailures, printStage, reportResult, runStages, type Stage } from "./stages.ts";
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

const modes = ["long", "integration", "deploy", "models"] as const;
const args = process.argv.slice(2);
const mode = modes.find((name) => args.includes(`--${name}`)) ?? "quick";
const isOwnArg = (arg: string) => arg === `--${mode}` || (mode === "long" && /^--(minutes|seed)(=|$)/.test(arg));
const vitestArgs = args.filter((arg) => !isOwnArg(arg));
const isFiltered = vitestArgs.some((arg) => !arg.startsWith("--shard="));
const longRun = mode === "long" ? planLongRun(args, isFiltered) : undefined;
process.env.AGENTMATIC_TEST_TIER = selectFiles();
if (longRun)
  Object.assign(process.env, { AGENTMATIC_TEST_LONG: "1", AGENTMATIC_TEST_LONG_RUN: JSON.stringify(longRun) });

printSeed();
const counts = await runStages(selectStages());
const tests = await runTests();
printFailures(counts.failures);
printSeed();
for (const key of ["passed", "failed", "skipped"] as const) counts[key] += tests[key];
reportResult(counts);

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
  if (mode === "quick") return [build];
  // In a filtered run, each test installs the tools it needs on first use.
  return isFiltered ? fullBuild : [{ name: "install tools and examples", work: installAll }, ...fullBuild];
}

/** A file that is asked for by name runs whatever it costs, so nobody has to know its tier. */
function selectFiles(): Selection {
  const hasNames = vitestArgs.some((arg) => !arg.startsWith("-"));
  if (mode === "long" || (mode === "integration" && hasNames)) return "both";
  return mode === "quick" && hasNames ? "without-tools" : mode;
}

async function runTests(): Promise<Counts> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-report-"));
  try {
    const file = join(folder, "report.json");
    const installLog = join(folder, "installed");
    // With a budget, vitest.config.ts lists these reporters beside the one that keeps the time.
    const hasBudget = longRun?.minutes !== undefined;
    const reporters = [...(hasBudget ? [] : ["--reporter=default", "--reporter=json"]), `--outputFile.json=${file}`];
    // Files share the cost of their imports, so the times of a few files are not comparable with those of a whole tier.
    if (!isFiltered && (mode === "quick" || mode === "integration"))
      reporters.push("--reporter=./test/support/runner/file-times.ts");
    const env = { AGENTMATIC_TEST_INSTALL_LOG: installLog };
    const runVitest = () => command("vitest", ["run", ...reporters, ...vitestArgs], { show: true, env });
    let { ok } = await runVitest();
    if (!ok && isFiltered && !hasBudget && existsSync(installLog)) {
      console.log("Installing tools during the run may have caused timeouts. Running the selected tests once more.");
      ({ ok } = await runVitest());
    }
    const report = readReport(file);
    if (hasBudget) report.testResults = report.testResults.flatMap(ignoreInterruption);
    if (report.testResults.length === 0 && mode === "quick")
      console.log(`No test file without tools matches. Try: npm run test:integration -- ${vitestArgs.join(" ")}`);
    if (mode === "integration" && !isFiltered) printSlowestFiles(report);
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

/** A CI machine keeps no file, and often only the end of its log. */
function printSlowestFiles({ testResults }: Report): void {
  const slowest = testResults
    .map(({ name, startTime, endTime }) => ({ file: relative(root, name), ms: endTime - startTime }))
    .sort((a, b) => b.ms - a.ms)
    .slice(0, 30);
  console.log(`The slowest files: ${slowest.map(({ file, ms }) => `${file} ${Math.round(ms / 1_000)} s`).join(", ")}`);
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
