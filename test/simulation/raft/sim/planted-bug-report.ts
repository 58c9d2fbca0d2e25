/**
 * Finds the first seed that detects each planted bug, and updates the table in docs/internals/raft.md.
 * Usage: `node test/simulation/raft/sim/planted-bug-report.ts [BUG...]`
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { plantedBugs } from "./planted-bugs.ts";

export interface Finding {
  readonly seed: number;
  readonly problem: string;
  readonly isCrash: boolean;
}

/** The rarest bug is detected by one seed in a few thousand. */
export const maxSeeds = 30_000;
const page = join(import.meta.dirname, "../../../../docs/internals/raft.md");
const tableHeader = "| Bug | Rule it breaks | Seed |";

/** Returns the first seed in the range that detects the bug. Throws if the patch is broken. */
export async function findFailingSeed(name: string, first: number, last: number): Promise<Finding | undefined> {
  const files = ["../../cluster/plant-bug-hook.ts", "run-seeds.ts"].map((file) => join(import.meta.dirname, file)) as [
    string,
    string,
  ];
  const args = ["--no-warnings", "--import", files[0], files[1], String(first), String(last)];
  const env = { ...process.env, AGENTMATIC_TEST_RULE: name };
  const child = spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  const [found, [code]] = await Promise.all([text(child.stdout), once(child, "exit")]);
  if (code !== 0) throw new Error(`${name}: the simulation exited with code ${code}; check that the patch applies.`);
  if (found === "") return undefined;
  const finding = JSON.parse(found) as Finding;
  // A TypeError or a similar crash means that the patch is broken, not that the bug was detected.
  if (finding.isCrash) throw new Error(`${name}: the patched code crashed; update the patch. ${finding.problem}`);
  return finding;
}

/** Returns the documented rows by bug name. */
export function readTable(): ReadonlyMap<string, { readonly seed: number; readonly invariant: string }> {
  const rows = readFileSync(page, "utf8").matchAll(/^\| (.+?) \| (.+?) \| (\d+) \|$/gm);
  return new Map(
    Array.from(rows, ([, name, invariant, seed]) => [name!, { invariant: invariant!, seed: Number(seed) }]),
  );
}

async function writeTable(names: readonly string[]): Promise<void> {
  for (const { name, invariant } of plantedBugs) {
    if (names.length > 0 && !names.includes(name)) continue;
    const found = await findFailingSeed(name, 1, maxSeeds);
    if (!found) throw new Error(`${name}: not detected in ${maxSeeds} seeds`);
    writeRow(name, `| ${name} | ${invariant} | ${found.seed} |`);
  }
}

/** Replaces the row with this name, or appends one. */
function writeRow(name: string, row: string): void {
  console.log(row);
  const lines = readFileSync(page, "utf8").split("\n");
  const start = lines.indexOf(tableHeader) + 2;
  const end = lines.findIndex((line, at) => at >= start && !line.startsWith("|"));
  const at = lines.findIndex((line) => line.startsWith(`| ${name} |`));
  if (at < 0) lines.splice(end, 0, row);
  else lines[at] = row;
  writeFileSync(page, lines.join("\n"));
}

if (import.meta.main) await writeTable(process.argv.slice(2));
