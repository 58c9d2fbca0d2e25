/** Encodes the data that accompanies a membership change in the Raft log. */

import { ByteReader, ByteWriter } from "../log/byte-reader-writer.ts";

/** The data stored in `ConfChange.context`. */
export interface ChangePayload {
  /** A random ID by which the proposer recognizes its change. */
  readonly token: string;
  /** The address of the member being added. */
  readonly address: string;
}

export function encodeChangePayload({ token, address }: ChangePayload): Uint8Array {
  return new ByteWriter().text(token).text(address).toBytes();
}

export function decodeChangePayload(context: Uint8Array): ChangePayload {
  const reader = new ByteReader(context, "A Raft membership change");
  return { token: reader.text(), address: reader.text() };
}
