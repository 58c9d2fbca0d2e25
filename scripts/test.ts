// npm test: everything. npm test -- FILTER: only the test files whose path contains FILTER; vitest's own flags work too.
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, sep } from "node:path";
import { buildIfNeeded } from "./build.ts";
import { checks } from "./check.ts";
import { command, root } from "./command.ts";
import { type Counts, printStage, runStages, type Stage } from "./stages.ts";
import { installAll } from "./tools.ts";

/** What is read of vitest's JSON report. */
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

/** Of the failed tests that are named once more at the end, and of what is said of each. */
const shown = { tests: 5, lines: 3, chars: 200 } as const;

const args = process.argv.slice(2);
const filters = args.filter((arg) => arg !== "--long");
if (filters.length < args.length) process.env.AGENTMATIC_TEST_LONG = "1";

const missing = installAll();
const stages: Stage[] = filters.length > 0 ? [{ name: "build", work: buildIfNeeded }] : checks();
const counts = await runStages(stages);
const tests = await runTests(filters);
for (const key of ["passed", "failed", "skipped"] as const) counts[key] += tests[key];
counts.failed += missing.length;
for (const entry of missing) console.log(`did not run for want of ${entry}`);
console.log(
  `${counts.passed} passed, ${counts.failed} failed${counts.skipped > 0 ? `, ${counts.skipped} skipped` : ""}`,
);
process.exitCode = counts.failed > 0 ? 1 : 0;

async function runTests(filters: readonly string[]): Promise<Counts> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-report-"));
  try {
    const file = join(folder, "report.json");
    const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${file}`];
    const { ok } = await command("vitest", ["run", ...reporters, ...filters], { show: true });
    const report = readReport(file);
    const counts = count(report);
    printFailures(report);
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
    console.log("vitest ended without a report");
    return { success: false, testResults: [] };
  }
}

/** Of a long log often the end alone is kept: that must say what failed, and how to replay it. */
function printFailures({ testResults }: Report): void {
  const failures = testResults.flatMap(({ name, status, message, assertionResults }) => {
    const file = relative(root, name);
    const failed = assertionResults.filter((test) => test.status === "failed");
    if (failed.length === 0) return status === "failed" ? [{ title: file, text: message }] : [];
    return failed.map((test) => ({ title: `${file}: ${test.fullName}`, text: test.failureMessages?.[0] ?? "" }));
  });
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
