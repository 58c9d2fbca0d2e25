// Runs our core against the test data in the installed package of etcd's Raft library.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { applyChange, membersOf } from "../../../src/cluster/raft/membership-change.ts";
import { quorumValue, tallyVotes } from "../../../src/cluster/raft/quorum.ts";
import type { ConfState } from "../../../src/cluster/raft/types.ts";
import { findGo } from "../../support/etcd/etcd-raft.ts";
import { requireTool } from "../../support/tools.ts";
import { confText } from "./etcd-notation.ts";
import { parseSteps } from "./scenario/arguments.ts";
import { type Command, parseScript, type Step } from "./scenario/parse-script.ts";
import { replayFolder } from "./scenario/replay-etcd-scenarios.ts";

const { library } = requireTool("go", findGo);

function readCases(folder: string, verbs: readonly string[]): readonly { name: string; steps: readonly Step[] }[] {
  const path = join(library ?? "", folder, "testdata");
  return readdirSync(path).map((name) => {
    return { name, steps: parseScript(readFileSync(join(path, name), "utf8"), new Set(verbs)) };
  });
}

describe("etcd's test data", () => {
  it.each(readCases("quorum", ["committed", "vote"]))("matches the quorum cases in $name", ({ steps }) => {
    expect(steps.length).toBeGreaterThan(10);
    for (const { commands, expected, line } of steps) {
      expect(`${line}: ${runQuorumCase(commands[0]!)}`).toBe(`${line}: ${/(\w+|∞)$/.exec(expected.trim())?.[0]}`);
    }
  });

  it.each(readCases("confchange", ["simple", "enter-joint", "leave-joint"]))(
    "matches the membership cases in $name",
    ({ steps }) => {
      let conf: ConfState = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
      for (const step of steps) {
        // etcd rejects this change, whereas our core enters a joint configuration automatically.
        if (step.expected.startsWith("more than one voter changed")) continue;
        const next = runMembershipCase(conf, step);
        expect(`${step.line}: ${next ? membershipText(next) : "refused"}`).toBe(`${step.line}: ${expectedOf(step)}`);
        conf = next ?? conf;
      }
    },
  );
});

describe("etcd's scenarios", () => {
  const known: Readonly<Record<string, readonly [equal: number, steps: number, why?: string]>> = {
    "campaign.txt": [4, 4],
    "campaign_learner_must_vote.txt": [12, 12],
    "confchange_v1_add_single.txt": [5, 5],
    "confchange_v1_remove_leader.txt": [13, 17, "a removed leader steps down"],
    "confchange_v2_add_double_auto.txt": [9, 9],
    "confchange_v2_add_double_implicit.txt": [5, 5],
    "confchange_v2_add_single_auto.txt": [8, 10, "the entry that leaves a joint configuration is sent immediately"],
    "confchange_v2_add_single_explicit.txt": [9, 10, "an empty change is accepted outside a joint configuration"],
    "snapshot_succeed_via_app_resp.txt": [15, 18, "a leader reports itself as active"],
  };

  it("produce the same states and messages, apart from known differences", () => {
    const replays = replayFolder(join(library, "testdata")).map(({ name, equal, steps }) => [name, [equal, steps]]);
    expect(Object.fromEntries(replays)).toEqual(
      Object.fromEntries(Object.entries(known).map(([name, [equal, steps]]) => [name, [equal, steps]])),
    );
  });
});

/** Responses are listed once per voter, incoming voters first. `_` means no response. */
function runQuorumCase({ verb, named }: Command): string {
  const [voters, outgoing] = ["cfg", "cfgj"].map((half) => (named.get(half) ?? []).map(Number).filter(Boolean));
  const conf = { voters: voters ?? [], outgoing: outgoing ?? [] };
  const responses = named.get(verb === "vote" ? "votes" : "idx") ?? [];
  const ids = [...new Set([...conf.voters, ...conf.outgoing])];
  const responseOf = (id: number) => responses[ids.indexOf(id)];
  if (verb === "vote") {
    const votes = { y: true, n: false } as Readonly<Record<string, boolean>>;
    return { won: "VoteWon", lost: "VoteLost", open: "VotePending" }[
      tallyVotes(conf, (id) => votes[responseOf(id) ?? ""])
    ];
  }
  const index = quorumValue(conf, (id) => Number(responseOf(id)) || 0);
  return index === Number.POSITIVE_INFINITY ? "∞" : String(index);
}

/** Returns undefined if the change is rejected or there is no joint configuration to leave. */
function runMembershipCase(conf: ConfState, { commands }: Step): ConfState | undefined {
  const { verb, named, input } = commands[0]!;
  const steps = parseSteps(input);
  // In our core an empty change leaves a joint configuration, so entering one needs a no-op step.
  if (verb === "enter-joint" && steps.length === 0) steps.push({ type: "add-voter", id: conf.voters[0] ?? 1 });
  const leave = { transition: "auto", steps: [] } as const;
  try {
    if (verb === "enter-joint") {
      const isAuto = named.get("autoleave")?.[0] === "true";
      return applyChange(conf, { transition: isAuto ? "joint-implicit" : "joint-explicit", steps });
    }
    if (verb === "simple" && steps.length === 1) return applyChange(conf, { transition: "auto", steps });
    if (verb === "simple") return applyChange(applyChange(conf, { transition: "auto", steps }), leave);
    const next = applyChange(conf, leave);
    return next === conf ? undefined : next;
  } catch {
    return undefined;
  }
}

function membershipText(conf: ConfState): string {
  const members = membersOf(conf).map((id) => `${id}${conf.learners.includes(id) ? " learner" : ""}`);
  return [confText(conf), ...members].join("\n");
}

/** Strips the replication progress from etcd's output, because `applyChange` does not compute it. */
function expectedOf({ expected }: Step): string {
  return expected.startsWith("voters=") ? expected.replaceAll(/: \w+ match=\d+ next=\d+/g, "") : "refused";
}
