// Replays the scenario files of etcd's Raft library on our core and reports differences.
//
//   node test/simulation/raft/scenario/replay-etcd-scenarios.ts FOLDER
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseScript, type Step } from "./parse-script.ts";
import { ScenarioRunner, verbNames } from "./scenario-runner.ts";

export interface Replay {
  readonly name: string;
  readonly steps: number;
  /** The number of steps whose output matched. */
  readonly equal: number;
  readonly first?: { readonly line: number; readonly ours: string; readonly theirs: string };
}

export function replayFolder(folder: string): readonly Replay[] {
  const names = readdirSync(folder).filter((name) => name.endsWith(".txt"));
  return names.sort().map((name) => replay(name, readFileSync(join(folder, name), "utf8")));
}

function replay(name: string, source: string): Replay {
  const runner = new ScenarioRunner();
  const steps = parseScript(source, verbNames);
  const differences = steps.flatMap((step) => {
    const [ours, theirs] = [normalizeOutput(play(runner, step)), normalizeOutput(step.expected)];
    return ours === theirs ? [] : [{ line: step.line, ours, theirs }];
  });
  const [first] = differences;
  return { name, steps: steps.length, equal: steps.length - differences.length, ...(first && { first }) };
}

function play(runner: ScenarioRunner, { commands }: Step): string {
  try {
    const output = runner.play(commands);
    const [command] = commands;
    if (output !== "change-pending" || !command) return output;
    // etcd's leader appends an empty entry in place of a rejected change.
    return runner.play([{ ...command, verb: "propose", words: [command.words[0] ?? "", ""] }]);
  } catch (error) {
    return `threw: ${(error as Error).message}`;
  }
}

/** Removes etcd's log lines and the fields that our core does not expose. */
function normalizeOutput(text: string): string {
  const lines = text.split("\n").filter((line) => !/^\s*(DEBUG|INFO|WARN|ERROR) /.test(line));
  const normalized = lines
    .join("\n")
    .replace(/^ok \(quiet\)$/, "ok")
    .replaceAll(/ MustSync=(true|false)/g, "")
    .replaceAll("EntryConfChangeV2", "EntryConfChange")
    // etcd 3.4 does not report the term of a rejection hint.
    .replaceAll(/Log:\d+\/(\d+) Rejected/g, "Log:0/$1 Rejected")
    .replaceAll(/ (paused|pendingSnap=\d+|inflight=\d+(\[full\])?)/g, "");
  return normalized === "" ? "ok" : normalized;
}

if (process.argv[1] === import.meta.filename) {
  for (const { name, steps, equal, first } of replayFolder(process.argv[2] ?? ".")) {
    console.log(`${name}: ${equal} of ${steps} steps are equal`);
    if (first) console.log(`line ${first.line}, ours:\n${first.ours}\netcd:\n${first.theirs}\n`);
  }
}
