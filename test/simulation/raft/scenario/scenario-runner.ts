// Executes scenario commands on in-memory Raft members.
import { isDeepStrictEqual } from "node:util";
import type { HardState, MemberId, Message } from "../../../../src/cluster/raft/types.ts";
import { confText, entryText, messageText, progressText, readyText, roleText, typeText } from "../etcd-notation.ts";
import { Member } from "../in-memory-member.ts";
import { electionTicks, parseChange, parseInitialSnapshot, parseSettings } from "./arguments.ts";
import type { Command } from "./parse-script.ts";

const maxRounds = 1_000;
const encoder = new TextEncoder();

/** A command handler. If it returns a string, that is the command's output. */
type Verb = (runner: ScenarioRunner, command: Command) => unknown;

const verbs: Readonly<Record<string, Verb>> = {
  "add-nodes": (runner, command) => runner.add(command),
  campaign: (runner, { words }) => runner.member(words[0]).node.campaign(),
  compact: (runner, { words }) => runner.compact(runner.member(words[0]), Number(words[1])),
  "deliver-msgs": (runner, command) => runner.deliver(command),
  "process-ready": (runner, { words }) => join(words.map((id) => runner.handle(runner.member(id)))),
  stabilize: (runner, { words }) => runner.stabilize(words),
  "tick-heartbeat": (runner, { words }) => runner.tick(runner.member(words[0]), 1),
  "tick-election": (runner, { words }) => runner.tick(runner.member(words[0]), electionTicks),
  propose: (runner, { words }) => runner.member(words[0]).node.propose(encoder.encode(words[1])),
  "propose-conf-change": (runner, command) =>
    runner.member(command.words[0]).node.proposeConfChange(parseChange(command)),
  "transfer-leadership": (runner, { named }) =>
    runner.member(named.get("from")?.[0]).node.transferLeadership(Number(named.get("to")?.[0])),
  "report-unreachable": (runner, { words }) => runner.member(words[0]).node.reportUnreachable(Number(words[1])),
  "set-randomized-election-timeout": (runner, { words, named }) =>
    runner.setTimeout(words[0], named.get("timeout")?.[0]),
  "log-level": (runner, { words }) => runner.setQuiet(words[0]?.toLowerCase() === "none"),
  "raft-log": (runner, { words }) => logText(runner.member(words[0])),
  "raft-state": (runner) => join(runner.members.map(stateText)),
  status: (runner, { words }) => join(runner.member(words[0]).node.status().progress.map(progressText)),
  // The remaining commands do not exist in etcd.
  commit: (runner, { words }) => join(words.map((id) => commitText(runner.member(id)))),
  membership: (runner, { words }) =>
    join(words.map((id) => `${id}: ${confText(runner.member(id).node.status().conf)}`)),
  restart: (runner, { words }) => runner.restart(runner.member(words[0])),
  "leader-lost": (runner, { words }) => runner.member(words[0]).node.leaderLost(),
  "read-index": (runner, { words }) => runner.member(words[0]).node.readIndex(words[1] ?? ""),
  "report-snapshot": (runner, { words, named }) =>
    runner.member(words[0]).node.reportSnapshot(Number(words[1]), named.get("arrived")?.[0] === "true"),
};

export const verbNames: ReadonlySet<string> = new Set(Object.keys(verbs));

export class ScenarioRunner {
  readonly members: Member[] = [];
  /** The messages in flight, oldest first. */
  #messages: Message[] = [];
  readonly #stored = new Map<MemberId, HardState>();
  readonly #timeouts = new Map<MemberId, number>();
  #isQuiet = false;

  /** Executes one step and returns its output, or `ok` if there is none. */
  play(commands: readonly Command[]): string {
    const lines: string[] = [];
    for (const command of commands) {
      const verb = verbs[command.verb];
      if (!verb) throw new Error(`no such command: ${command.verb}`);
      const output = verb(this, command);
      if (typeof output === "string" && output !== "" && !this.#isQuiet) lines.push(output);
    }
    return lines.length > 0 ? lines.join("\n") : "ok";
  }

  member(id: string | undefined): Member {
    const member = this.members[Number(id) - 1];
    if (!member) throw new Error(`no such member: ${id}`);
    return member;
  }

  add({ words, named }: Command): void {
    const settings = parseSettings(named);
    for (let count = Number(words[0]); count > 0; count--) {
      const id = this.members.length + 1;
      // The longest possible timeout is the default, which prevents unscripted elections.
      const random = (below: number) => (this.#timeouts.get(id) ?? 2 * electionTicks - 1) - below;
      this.members.push(new Member({ ...settings, id, random }, parseInitialSnapshot(named)));
    }
  }

  /** Takes effect when the member next resets its election timeout. */
  setTimeout(id = "", ticks = ""): void {
    this.#timeouts.set(Number(id), Number(ticks));
  }

  setQuiet(isQuiet: boolean): void {
    this.#isQuiet = isQuiet;
  }

  tick({ node }: Member, count: number): void {
    for (let at = 0; at < count; at++) node.tick();
  }

  restart(member: Member): void {
    member.restart();
  }

  compact(member: Member, index: number): string {
    member.compact(index);
    return logText(member);
  }

  handle(member: Member): string {
    const { hardState, ...ready } = member.handle();
    this.#messages.push(...ready.messages);
    // The core may repeat an unchanged hard state along with new entries, which etcd does not print.
    const hasChanged = hardState && !isDeepStrictEqual(hardState, this.#stored.get(member.id));
    if (hasChanged) this.#stored.set(member.id, hardState);
    return readyText(hasChanged ? { ...ready, hardState } : ready);
  }

  /**
   * Delivers messages to the listed members, optionally filtered by `type`, and discards those to members in `drop`.
   */
  deliver({ words, named }: Command): string {
    const types = named.get("type");
    const lost = named.get("drop") ?? [];
    const output = [...words, ...lost].flatMap((id) =>
      this.#take(Number(id), types).map((message) => {
        if (lost.includes(id)) return `dropped: ${messageText(message)}`;
        this.member(id).node.step(message);
        return messageText(message);
      }),
    );
    return output.length > 0 ? join(output) : "no messages";
  }

  #take(to: MemberId, types?: readonly string[]): readonly Message[] {
    const matches = (message: Message) => message.to === to && (!types || types.includes(typeText(message)));
    const taken = this.#messages.filter(matches);
    this.#messages = this.#messages.filter((message) => !matches(message));
    return taken;
  }

  /** Runs the listed members, or all of them, until they have no pending work or messages. */
  stabilize(ids: readonly string[]): string {
    const members = ids.length > 0 ? ids.map((id) => this.member(id)) : this.members;
    const output: string[] = [];
    for (let round = 0; round < maxRounds; round++) {
      const before = output.length;
      for (const member of members) {
        if (!member.node.hasReady()) continue;
        output.push(`> ${member.id} handling Ready`, indented(this.handle(member)));
      }
      for (const member of members) {
        const messages = this.#take(member.id);
        if (messages.length === 0) continue;
        output.push(`> ${member.id} receiving messages`, indented(join(messages.map(messageText))));
        for (const message of messages) member.node.step(message);
      }
      if (output.length === before) return join(output);
    }
    throw new Error(`The members did not stabilize in ${maxRounds} rounds.`);
  }
}

function stateText({ id, node }: Member): string {
  const { role, term, leader, conf } = node.status();
  const isVoter = conf.voters.includes(id) || conf.outgoing.includes(id);
  return `${id}: ${roleText(role)} (${isVoter ? "Voter" : "Non-Voter"}) Term:${term} Lead:${leader}`;
}

function commitText({ id, node }: Member): string {
  const { commit, applied } = node.status();
  return `${id}: commit=${commit} applied=${applied}`;
}

function logText({ log }: Member): string {
  const [first, last] = [log.firstIndex(), log.lastIndex()];
  if (last < first) return `log is empty: first index=${first}, last index=${last}`;
  return join(log.entries(first, last + 1, Number.POSITIVE_INFINITY).map(entryText));
}

function join(lines: readonly string[]): string {
  return lines.join("\n");
}

function indented(text: string): string {
  return text.replace(/^/gm, "  ");
}
