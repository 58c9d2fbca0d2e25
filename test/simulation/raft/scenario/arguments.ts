import type { ConfChange, ConfChangeStep, Snapshot } from "../../../../src/cluster/raft/types.ts";
import type { MemberOptions } from "../in-memory-member.ts";
import type { Command } from "./parse-script.ts";

const types: Readonly<Record<string, ConfChangeStep["type"]>> = { v: "add-voter", l: "add-learner", r: "remove" };

const transitions: Readonly<Record<string, ConfChange["transition"]>> = {
  auto: "auto",
  implicit: "joint-implicit",
  explicit: "joint-explicit",
};

/** Parses steps such as `v4 l5 r1`. etcd's update steps (`u1`) are ignored. */
export function parseSteps(text: string): ConfChangeStep[] {
  return text.split(/\s+/).flatMap((word) => {
    const type = types[word[0] ?? ""];
    const id = Number(word.slice(1));
    return type && id > 0 ? [{ type, id }] : [];
  });
}

export function parseChange({ named, input }: Command): ConfChange {
  return { transition: transitions[named.get("transition")?.[0] ?? "auto"] ?? "auto", steps: parseSteps(input) };
}

/** Parses arguments such as `voters=(1,2) learners=(3) index=10`. */
export function parseInitialSnapshot(named: Command["named"]): Snapshot | undefined {
  const index = named.get("index")?.[0];
  if (index === undefined) return undefined;
  const [voters, learners] = [named.get("voters"), named.get("learners")].map((list) => (list ?? []).map(Number));
  const conf = { voters: voters ?? [], outgoing: [], learners: learners ?? [], learnersNext: [], autoLeave: false };
  return { index: Number(index), term: 1, conf, data: new Uint8Array() };
}

export const electionTicks = 3;

/** Parses arguments such as `prevote=true checkquorum=true inflight=3 max-size-per-msg=1`. */
export function parseSettings(named: Command["named"]): Omit<MemberOptions, "id" | "random"> {
  const argument = (name: string) => named.get(name)?.[0];
  return {
    electionTicks,
    heartbeatTicks: 1,
    preVote: argument("prevote") === "true",
    checkQuorum: argument("checkquorum") === "true",
    ...(named.has("inflight") && { inflightMax: Number(argument("inflight")) }),
    ...(named.has("max-size-per-msg") && { messageBytesMax: Number(argument("max-size-per-msg")) }),
  };
}
