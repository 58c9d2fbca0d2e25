/**
 * Validates incoming messages. They may come from other versions, and an unsafe integer would break term and index
 * comparisons.
 */
import { invalid } from "../../errors.ts";
import type { ConfChange, Entry, Message } from "./types.ts";

/** The integer fields of each message type, other than `term`. */
const integerFields: { readonly [Type in Message["type"]]: readonly (keyof (Message & { readonly type: Type }))[] } = {
  append: ["prevIndex", "prevTerm", "commit"],
  "append-response": ["index"],
  vote: ["lastIndex", "lastTerm", "commit", "commitTerm"],
  "pre-vote": ["lastIndex", "lastTerm", "commit", "commitTerm"],
  "vote-response": ["commit", "commitTerm"],
  "pre-vote-response": ["commit", "commitTerm"],
  heartbeat: ["commit"],
  "heartbeat-response": [],
  snapshot: [],
  propose: [],
  "read-index": [],
  "read-index-response": ["index"],
  "transfer-leader": ["target"],
  "timeout-now": [],
};

export function validateMessage(message: Message): void {
  const fields: readonly string[] | undefined = integerFields[message.type];
  if (!fields) throw invalid("message.type", `unknown Raft message type "${message.type}"`);
  validateNumber("message.term", message.term);
  for (const field of fields) validateNumber(`message.${field}`, message[field as "term"]);
  if (message.type === "append") validateEntries(message.entries, message.prevIndex, message.prevTerm);
  if (message.type === "snapshot") {
    validateNumber("message.snapshot.index", message.snapshot.index);
    validateNumber("message.snapshot.term", message.snapshot.term);
  }
  if (message.type === "propose") {
    for (const proposal of message.entries) if (proposal.type === "conf-change") validateChange(proposal.change);
  }
}

/** Checks that indexes are contiguous and terms never decrease. */
function validateEntries(entries: readonly Entry[], prevIndex: number, prevTerm: number): void {
  let index = prevIndex;
  let term = prevTerm;
  for (const entry of entries) {
    index++;
    validateNumber("message.entries", entry.term);
    if (entry.index !== index || entry.term < term) {
      throw invalid(
        "message.entries",
        `entry ${entry.index} (term ${entry.term}) cannot follow entry ${index - 1} (term ${term})`,
      );
    }
    term = entry.term;
  }
}

export function validateChange(change: ConfChange): void {
  for (const { id } of change.steps) {
    if (!Number.isSafeInteger(id) || id < 1)
      throw invalid("change.steps", `a member ID must be a positive integer, got ${id}`);
  }
}

function validateNumber(field: string, value: number | undefined): void {
  if (!Number.isSafeInteger(value) || Number(value) < 0)
    throw invalid(field, `must be a non-negative safe integer, got ${value}`);
}
