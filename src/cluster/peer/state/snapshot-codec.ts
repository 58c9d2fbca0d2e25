/** Binary encoding of the ownership state for Raft snapshots. */
import { AgentmaticError } from "../../../errors.ts";
import { ByteReader, ByteWriter } from "../log/byte-reader-writer.ts";
import { type MemberState, OwnershipState, type ProcessState } from "./ownership-state.ts";

const format = 1;

/** Preserves the order of members and runs, because it determines how runs are reassigned. */
export function encodeState(state: OwnershipState): Uint8Array {
  const writer = new ByteWriter().uint(format).uint(state.lastMemberId).uint(state.epoch).uint(state.members.size);
  for (const { id, address, boot, seq, owner } of state.members.values()) {
    writer.uint(id).text(address).uint(boot).uint(seq);
    writer.text(owner?.coordinatorId ?? "");
    if (owner) writer.text(owner.workerId).text(owner.region).uint(owner.boot);
  }
  writer.uint(state.runs.size);
  // Most workers belong to a member, so a small index can replace the worker ID.
  const workers = new Map([...processesOf(state)].map(({ workerId }, index) => [workerId, index + 1]));
  for (const [runId, { coordinator, attempt, workerId, epoch }] of state.runs) {
    const worker = workers.get(workerId) ?? 0;
    writer
      .text(runId)
      .uint(coordinator?.member ?? 0)
      .uint(attempt)
      .uint(epoch)
      .uint(worker);
    if (worker === 0) writer.text(workerId);
  }
  return writer.toBytes();
}

/** Throws `DataLoss` for malformed input and `Unsupported` for a newer format. */
export function decodeState(data: Uint8Array): OwnershipState {
  const reader = new ByteReader(data, "The run ownership snapshot");
  const found = reader.uint();
  if (found !== format) {
    const text = `The run ownership snapshot is from a newer version (format ${found}). Upgrade agentmatic on this peer.`;
    throw new AgentmaticError("Unsupported", text);
  }
  const state = new OwnershipState();
  state.lastMemberId = reader.uint();
  state.epoch = reader.uint();
  for (const member of reader.list(() => readMember(reader))) state.members.set(member.id, member);
  const workers = [...processesOf(state)].map(({ workerId }) => workerId);
  reader.list(() => {
    const runId = reader.text();
    const coordinator = state.members.get(reader.uint())?.owner;
    const [attempt, epoch, worker] = [reader.uint(), reader.uint(), reader.uint()];
    const workerId = worker === 0 ? reader.text() : (workers[worker - 1] ?? "");
    if (coordinator) coordinator.runs++;
    state.runs.set(runId, { coordinator, attempt, workerId, epoch });
  });
  reader.end();
  return state;
}

function readMember(reader: ByteReader): MemberState {
  const [id, address, boot, seq] = [reader.uint(), reader.text(), reader.uint(), reader.uint()];
  const coordinatorId = reader.text();
  if (coordinatorId === "") return { id, address, boot, seq, owner: undefined };
  const [workerId, region, entered] = [reader.text(), reader.text(), reader.uint()];
  const owner: ProcessState = { coordinatorId, workerId, region, member: id, boot: entered, runs: 0 };
  return { id, address, boot, seq, owner };
}

function* processesOf({ members }: OwnershipState): Iterable<ProcessState> {
  for (const { owner } of members.values()) if (owner) yield owner;
}
