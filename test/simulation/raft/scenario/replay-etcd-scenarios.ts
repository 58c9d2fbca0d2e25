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
  const stage = new ScenarioRunner();
  const steps = parseScript(source, verbNames);
  const differences = steps.flatMap((step) => {
    const [ours, theirs] = [sameWords(play(stage, step)), sameWords(step.expected)];
    return ours === theirs ? [] : [{ line: step.line, ours, theirs }];
  });
  const [first] = differences;
  return { name, steps: steps.length, equal: steps.length - differences.length, ...(first && { first }) };
}

function play(stage: ScenarioRunner, { commands }: Step): string {
  try {
    const said = stage.play(commands);
    const [command] = commands;
    if (said !== "change-pending" || !command) return said;
    // etcd's leader appends an empty entry in place of a rejected change.
    return stage.play([{ ...command, verb: "propose", words: [command.words[0] ?? "", ""] }]);
  } catch (error) {
    return `threw: ${(error as Error).message}`;
  }
}

/** Removes etcd's log lines and the fields that our core does not expose. */
function sameWords(text: string): string {
  const lines = text.split("\n").filter((line) => !/^\s*(DEBUG|INFO|WARN|ERROR) /.test(line));
  const same = lines
    .join("\n")
    .replace(/^ok \(quiet\)$/, "ok")
    .replaceAll(/ MustSync=(true|false)/g, "")
    .replaceAll("EntryConfChangeV2", "EntryConfChange")
    // etcd 3.4 does not report the term of a rejection hint.
    .replaceAll(/Log:\d+\/(\d+) Rejected/g, "Log:0/$1 Rejected")
    .replaceAll(/ (paused|pendingSnap=\d+|inflight=\d+(\[full\])?)/g, "");
  return same === "" ? "ok" : same;
}

if (process.argv[1] === import.meta.filename) {
  for (const { name, steps, equal, first } of replayFolder(process.argv[2] ?? ".")) {
    console.log(`${name}: ${equal} of ${steps} steps are equal`);
    if (first) console.log(`line ${first.line}, ours:\n${first.ours}\netcd:\n${first.theirs}\n`);
  }
}
