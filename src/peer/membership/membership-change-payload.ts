/** Encodes the data that accompanies a membership change in the Raft log. */
import type { ConfChange, MemberId } from "../../raft/types.ts";
import { ByteReader, ByteWriter } from "../log/byte-reader-writer.ts";
import type { OwnershipState } from "../state/ownership-state.ts";

/** The data stored in `ConfChange.context`. */
export interface ChangeContext {
  /** A random ID by which the proposer recognizes its change. */
  readonly token: string;
  /** The address of the member being added. */
  readonly address: string;
}

export const noChange: ConfChange = { transition: "auto", steps: [] };

export function encodeChangeContext({ token, address }: ChangeContext): Uint8Array {
  return new ByteWriter().text(token).text(address).toBytes();
}

export function decodeChangeContext(context: Uint8Array): ChangeContext {
  const reader = new ByteReader(context, "A Raft membership change");
  return { token: reader.text(), address: reader.text() };
}

/** Returns false if an earlier log entry made the change obsolete. Every member computes the same result. */
export function isChangeApplicable(
  state: OwnershipState,
  { steps }: ConfChange,
  request: ChangeContext | undefined,
): boolean {
  return steps.every(({ type, id }) => {
    if (type === "add-learner") return request !== undefined && isNewMember(state, id, request.address);
    return state.members.has(id);
  });
}

function isNewMember(state: OwnershipState, id: MemberId, address: string): boolean {
  return id > state.lastMemberId && [...state.members.values()].every((member) => member.address !== address);
}
