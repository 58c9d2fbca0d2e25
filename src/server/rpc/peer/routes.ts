/** Serves this process's `PeerEndpoint` as `PeerService`. */
import type { Message } from "@bufbuild/protobuf";
import type { ConnectRouter, HandlerContext, ServiceImpl } from "@connectrpc/connect";
import type { PeerEndpoint } from "../../../cluster/peer/peer-protocol-types.ts";
import { fromConnectError } from "../conversion/errors.ts";
import { type ExchangeRequest, PeerService } from "../gen/agentmatic/v1/raft_pb.ts";
import { createErrorMapper, mapStreamErrors } from "../handler-errors.ts";
import { checkRequest } from "../limits/request-field-limits.ts";
import { flatMapAsync } from "../streams/flat-map-async.ts";
import { frameFromWire, memberToWire } from "./proto-conversion.ts";

/** `onError` receives unexpected errors, which clients see only as "internal error". */
export function peerRoutes(peer: PeerEndpoint, onError: (error: unknown) => void): (router: ConnectRouter) => void {
  const mapError = createErrorMapper(onError);
  const unary =
    <Request extends Message, Response>(answer: (request: Request, signal: AbortSignal) => Promise<Response>) =>
    async (request: Request, { method, signal }: HandlerContext): Promise<Response> => {
      try {
        checkRequest(method.input, request);
        return await answer(request, signal);
      } catch (thrown) {
        throw mapError(thrown);
      }
    };
  const service: ServiceImpl<typeof PeerService> = {
    meet: unary(async ({ cluster, zone, address, disk }, signal) => {
      const { id, members, ...answer } = await peer.meet({ cluster, zone, address, disk }, signal);
      const list = [...members].map(([memberId, at]) => ({ memberId: BigInt(memberId), address: at }));
      return { ...answer, memberId: BigInt(id), members: list };
    }),
    exchange: (requests, { method, signal }) =>
      mapStreamErrors(async function* () {
        const read = (request: ExchangeRequest) => {
          checkRequest(method.input, request);
          return frameFromWire(request);
        };
        const frames = flatMapAsync(requests, read, (thrown) => fromConnectError(thrown, signal));
        for await (const id of peer.exchange(frames, signal)) yield { welcome: { memberId: BigInt(id) } };
      }, mapError),
    listMembers: unary(async (_request, signal) => ({ members: (await peer.members(signal)).map(memberToWire) })),
    addMember: unary(async ({ address }, signal) => {
      await peer.add(address, signal);
      return {};
    }),
    removeMember: unary(async ({ address, force }, signal) => {
      await peer.remove(address, { force }, signal);
      return {};
    }),
    transferLeadership: unary(async ({ address }, signal) => {
      await peer.transfer(address, signal);
      return {};
    }),
  };
  return (router) => {
    router.service(PeerService, service);
  };
}
