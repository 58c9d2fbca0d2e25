/** The commands in the Raft log and their encoding. They hold IDs, owners and regions, never a run's input or state. */
import { AgentmaticError } from "../../../errors.ts";
import type { PeerProcess } from "../../../run/peer-ownership-interface.ts";
import type { MemberId } from "../../raft/types.ts";
import { ByteReader, ByteWriter } from "../log/byte-reader-writer.ts";

export interface EnteringProcess extends PeerProcess {
  /** The region of the process, or "" if unknown. */
  readonly region: string;
}

/** A command that names no coordinator applies to the proposing member's process. */
export type OwnershipCommand =
  | { readonly type: "enter"; readonly owner: EnteringProcess }
  | { readonly type: "leave" }
  /** The leader has detected that this process is dead. */
  | { readonly type: "gone"; readonly coordinatorId: string }
  | { readonly type: "admit"; readonly runId: string }
  | { readonly type: "assign"; readonly runId: string; readonly attempt: number; readonly workerId: string }
  | { readonly type: "finish"; readonly runId: string };

/**
 * The payload of one log entry. A member has at most one batch in flight and resends it until it is applied, so `(boot,
 * seq)` is enough to detect duplicates.
 */
export interface Batch {
  readonly member: MemberId;
  /** How many times the member has started on its data directory. */
  readonly boot: number;
  /** The sequence number, which restarts at 1 on each boot. */
  readonly seq: number;
  readonly commands: readonly OwnershipCommand[];
}

const format = 1;
const kinds: readonly OwnershipCommand["type"][] = ["enter", "leave", "gone", "admit", "assign", "finish"];

export function encodeBatch({ member, boot, seq, commands }: Batch): Uint8Array {
  const writer = new ByteWriter().uint(format).uint(member).uint(boot).uint(seq).uint(commands.length);
  for (const command of commands) writeCommand(writer, command);
  return writer.toBytes();
}

/** Throws `DataLoss` for malformed input and `Unsupported` for a newer format. */
export function decodeBatch(data: Uint8Array): Batch {
  const reader = new ByteReader(data, "A Raft log entry");
  const found = reader.uint();
  if (found !== format) throw newerVersionError(found);
  const batch = {
    member: reader.uint(),
    boot: reader.uint(),
    seq: reader.uint(),
    commands: reader.list(() => readCommand(reader)),
  };
  reader.end();
  return batch;
}

function writeCommand(writer: ByteWriter, command: OwnershipCommand): void {
  writer.uint(kinds.indexOf(command.type));
  switch (command.type) {
    case "enter": {
      const { coordinatorId, workerId, region } = command.owner;
      writer.text(coordinatorId).text(workerId).text(region);
      return;
    }
    case "leave":
      return;
    case "gone":
      writer.text(command.coordinatorId);
      return;
    case "assign":
      writer.text(command.runId).uint(command.attempt).text(command.workerId);
      return;
    case "admit":
    case "finish":
      writer.text(command.runId);
  }
}

function readCommand(reader: ByteReader): OwnershipCommand {
  const kind = reader.uint();
  const type = kinds[kind];
  switch (type) {
    case "enter":
      return { type, owner: { coordinatorId: reader.text(), workerId: reader.text(), region: reader.text() } };
    case "leave":
      return { type };
    case "gone":
      return { type, coordinatorId: reader.text() };
    case "assign":
      return { type, runId: reader.text(), attempt: reader.uint(), workerId: reader.text() };
    case "admit":
    case "finish":
      return { type, runId: reader.text() };
    default:
      throw newerVersionError(kind);
  }
}

/** An unknown entry is fatal, because skipping it would make this member's state diverge. */
function newerVersionError(found: number): AgentmaticError {
  const text = `The Raft log has an entry from a newer version (format or command ${found}). Upgrade agentmatic on this peer.`;
  return new AgentmaticError("Unsupported", text);
}
