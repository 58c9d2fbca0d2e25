// Writes test/slow-files.txt from the times that `npm test` and `npm run test:integration` last measured. It runs no test.
import { writeFileSync } from "node:fs";
import { readFileTimes } from "../test/support/runner/file-times.ts";
import { isSmokeTest, readSlowList, selectTestFiles, slowListFile } from "../test/support/runner/tier.ts";

/** The total time of the quick tier's files. Three workers share it on two cores, which leaves time for the build within 90 s. */
const quickBudgetMs = 140_000;
const header = "# These files need no tool, but take too long for `npm test`. Written by `node scripts/slow-tests.ts`.";

/**
 * Returns the files that are left once the smoke tests and the cheapest others have used the budget. A file without a time stays in
 * its tier.
 */
export function findSlowFiles(
  files: readonly string[],
  times: Readonly<Record<string, number>>,
  listed: ReadonlySet<string>,
  budgetMs: number,
): string[] {
  const slow = files.filter((file) => times[file] === undefined && listed.has(file));
  const measured = files.filter((file) => times[file] !== undefined);
  measured.sort((a, b) => Number(isSmokeTest(b)) - Number(isSmokeTest(a)) || times[a]! - times[b]!);
  let totalMs = 0;
  for (const file of measured) {
    totalMs += times[file]!;
    if (totalMs > budgetMs && !isSmokeTest(file)) slow.push(file);
  }
  return slow.sort();
}

if (process.argv[1] === import.meta.filename) {
  const [files, times] = [selectTestFiles("without-tools"), readFileTimes()];
  const slow = findSlowFiles(files, times, readSlowList(), quickBudgetMs);
  writeFileSync(slowListFile, `${[header, ...slow].join("\n")}\n`);
  console.log(`${files.length - slow.length} files are quick, and ${slow.length} are slow.`);
  const unmeasuredCount = files.filter((file) => times[file] === undefined).length;
  if (unmeasuredCount > 0)
    console.log(`${unmeasuredCount} files have no time, and stay in their tier. Run both tiers to measure them.`);
}
