/** Implements `PeerEndpoint` for a remote peer over a Connect transport. */
import { createClient, type Transport } from "@connectrpc/connect";
import type { PeerEndpoint } from "../../../cluster/peer/peer-protocol-types.ts";
import { toSafeInteger } from "../conversion/common-proto-messages.ts";
import { fromConnectError } from "../conversion/errors.ts";
import { PeerService } from "../gen/agentmatic/v1/raft_pb.ts";
import { flatMapAsync } from "../streams/flat-map-async.ts";
import { unaryCall } from "../unary-call.ts";
import { frameToWire, memberFromWire } from "./proto-conversion.ts";

/** Calls throw `AgentmaticError`, but `exchange` ends normally when its signal aborts. */
export function peerClient(transport: Transport): PeerEndpoint {
  const client = createClient(PeerService, transport);
  return {
    meet: (introduction, signal) =>
      unaryCall(signal, async (options) => {
        const { cluster, memberId, members } = await client.meet(introduction, options);
        const known = members.map(({ memberId: id, address }) => [toSafeInteger("members", id), address] as const);
        return { cluster, id: toSafeInteger("member_id", memberId), members: new Map(known) };
      }),
    async *exchange(frames, signal) {
      const requests = flatMapAsync(
        frames,
        (frame) => [frameToWire(frame)],
        (thrown) => thrown,
      )[Symbol.asyncIterator]();
      const stopped = new AbortController();
      const combined = AbortSignal.any([signal, stopped.signal]);
      try {
        const responses = client.exchange({ [Symbol.asyncIterator]: () => requests }, { signal: combined });
        for await (const { welcome } of responses)
          if (welcome) yield toSafeInteger("welcome.member_id", welcome.memberId);
      } catch (thrown) {
        if (!signal.aborted) throw fromConnectError(thrown);
      } finally {
        stopped.abort();
        // The transport does not close the request iterator when the call ends.
        void requests.return?.();
      }
    },
    members: (signal) =>
      unaryCall(signal, async (options) => {
        const { members } = await client.listMembers({}, options);
        return members.map((member, at) => memberFromWire(`members[${at}]`, member));
      }),
    add: (address, signal) => unaryCall(signal, async (options) => void (await client.addMember({ address }, options))),
    remove: (address, { force = false } = {}, signal) =>
      unaryCall(signal, async (options) => void (await client.removeMember({ address, force }, options))),
    transfer: (address, signal) =>
      unaryCall(signal, async (options) => void (await client.transferLeadership({ address }, options))),
  };
}
