// Formats a member's state identically for both sides, so that they can be compared as text.
import type { Entry, Message, ReadState, Refusal, Status } from "../../../../src/cluster/raft/types.ts";
import { confText, entryText, messageText, progressText } from "../etcd-notation.ts";
import type { Member, MemberOutput } from "../in-memory-member.ts";
import { normalizeMessage } from "./known-differences.ts";

/** The first index of each term in the stored log, starting at its snapshot. */
type Terms = readonly (readonly [index: number, term: number])[];

interface Values extends Omit<Status, "id" | "lastIndex" | "progress" | "conf">, Omit<MemberOutput, "reads"> {
  readonly conf: string;
  readonly terms: Terms;
  readonly lastIndex: number;
  readonly progress: readonly string[];
  readonly refused: boolean;
}

export interface View {
  readonly text: string;
  readonly reads: readonly ReadState[];
}

export function viewOfOurs({ node, log }: Member, output: MemberOutput, refusal: Refusal | undefined): View {
  const status = node.status();
  const values = {
    ...status,
    conf: confText(log.conf),
    terms: termsOf(log),
    lastIndex: log.lastIndex(),
    progress: progressOf(status),
    refused: refusal !== undefined,
    messages: output.messages,
    committed: output.committed,
  };
  return { text: textOf(values), reads: readsOf(output.reads, output.messages) };
}

/** Parses one line of the oracle's output. */
export function viewOfTheirs(line: string): View {
  const state = JSON.parse(line);
  if (state.panic) return { text: `panicked: ${state.panic}`, reads: [] };
  const messages: Message[] = state.messages.map(messageFrom);
  const values: Values = {
    ...state,
    conf: confText(state.conf),
    progress: progressOf(state),
    refused: state.refused === true,
    messages,
    committed: state.committed.map(entryFrom),
  };
  return { text: textOf(values), reads: readsOf(state.reads, messages) };
}

/** Excludes the leader's own progress, which has no effect. */
function progressOf({ leader, progress }: Pick<Status, "leader" | "progress">): readonly string[] {
  return progress.filter(({ id }) => id !== leader).map(progressText);
}

function textOf(values: Values): string {
  const { term, vote, role, leader, commit, applied, terms, lastIndex, conf, transferee, progress, refused } = values;
  const lines = [
    `${role} term=${term} vote=${vote} leader=${leader} commit=${commit} applied=${applied}`,
    `log ${terms.map(([index, entryTerm]) => `${index}/${entryTerm}`).join(" ")} to ${lastIndex}`,
    `members ${conf}`,
    ...progress,
    ...values.committed.map((entry) => `applied ${entryText(entry)}`),
    ...values.messages
      .filter(({ type }) => type !== "read-index-response")
      .map((message) => messageText(normalizeMessage(message))),
  ];
  if (transferee > 0) lines.push(`transferring to ${transferee}`);
  if (refused) lines.push("refused");
  return lines.join("\n");
}

/** Returns the reads that this member confirmed, for itself or for a follower. */
function readsOf(local: readonly ReadState[], messages: readonly Message[]): readonly ReadState[] {
  return [...local, ...messages.filter((message) => message.type === "read-index-response")];
}

function termsOf(log: Member["log"]): Terms {
  const runs: [number, number][] = [];
  let last = -1;
  for (let index = log.firstIndex() - 1; index <= log.lastIndex(); index++) {
    const term = log.term(index);
    if (term !== last) runs.push([index, term]);
    last = term;
  }
  return runs;
}

const encoder = new TextEncoder();

/** The oracle omits zero values and encodes bytes as text. */
function messageFrom(wire: Record<string, unknown> & { entries?: Wire[] }): Message {
  const zero = { prevIndex: 0, prevTerm: 0, lastIndex: 0, lastTerm: 0, commit: 0, index: 0, granted: false };
  return { ...zero, transfer: false, target: 0, ...wire, entries: (wire.entries ?? []).map(entryFrom) } as never;
}

type Wire = Entry & { readonly data?: string };

function entryFrom(wire: Wire): Entry {
  return wire.type === "normal" ? { ...wire, data: encoder.encode(wire.data ?? "") } : wire;
}
