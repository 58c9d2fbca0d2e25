/** Fuzz targets for the frames between coordinators, workers and peers, which no fetch handler receives. */
import { type DescMessage, fromBinary, type MessageShape, toBinary } from "@bufbuild/protobuf";
import type { PeerFrame } from "../../../src/cluster/peer/peer-protocol-types.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { ToCoordinator, ToWorker } from "../../../src/run/worker-protocol-types.ts";
import { ExchangeRequestSchema } from "../../../src/server/rpc/gen/agentmatic/v1/raft_pb.ts";
import { LinkRequestSchema, LinkResponseSchema } from "../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import { frameFromWire, frameToWire } from "../../../src/server/rpc/peer/proto-conversion.ts";
import {
  decodeLinkRequests,
  decodeLinkResponses,
  encodeLinkRequests,
  encodeLinkResponses,
} from "../../../src/server/rpc/worker/proto-conversion.ts";
import { decoderTarget, type Target } from "./fuzz.ts";

const store = { id: "store-1", kind: "postgres", zone: "eu", region: "eu-west-1", shared: true };
const graph = { name: "mail", version: "1" };
const context = { caller: "me", residency: { regions: ["eu-west-1"] }, correlationId: "c" };
const data = Uint8Array.of(1, 0x22, 0x61, 0x22);

const toWorker: readonly ToWorker[] = [
  { type: "hello", coordinatorId: "c", store, graphs: [graph], packageVersion: "1" },
  { type: "dispatch", runId: "r", threadId: "t", attempt: 1, graph, context, events: ["values"], leftMs: 5, epoch: 3 },
  { type: "attach", runId: "r", attempt: 1, events: ["updates"] },
  { type: "cancel", runId: "r" },
  { type: "heartbeat", count: 1, active: 1, loopDelayMs: 1, waiting: 0 },
];

const position = { runId: "r", epoch: 1, attempt: 1, seq: 1 };
const toCoordinator: readonly ToCoordinator[] = [
  { type: "events", events: [{ ...position, kind: "updates", ns: "", node: "n", taskId: "t", data }] },
  { type: "end", runId: "r", attempt: 1, epoch: 1, status: "succeeded", checkpointId: "c", values: data },
  { type: "refusal", runId: "r", attempt: 1, error: { code: "Unavailable", message: "full" } },
  { type: "permits", seen: 1, free: 2 },
];

const envelope = { from: 1, to: 2, term: 3 };
const entry = { type: "normal", index: 8, term: 2, data } as const;
const peerFrames: readonly PeerFrame[] = [
  { type: "hello", hello: { cluster: "a:1,b:1", zone: "eu", address: "a:1", disk: "d", id: 1, boot: 3 } },
  {
    type: "messages",
    messages: [{ ...envelope, type: "append", prevIndex: 7, prevTerm: 2, entries: [entry], commit: 6 }],
    loads: new Map([[1, { active: 1, slots: 2, queued: 3 }]]),
  },
];

export function streamTargets(): Target[] {
  return [
    protobufTarget("frames to workers", LinkRequestSchema, encodeLinkRequests(toWorker), decodeLinkRequests),
    protobufTarget(
      "frames to coordinators",
      LinkResponseSchema,
      encodeLinkResponses(toCoordinator),
      decodeLinkResponses,
    ),
    protobufTarget("frames between peers", ExchangeRequestSchema, peerFrames.map(frameToWire), frameFromWire),
  ];
}

function protobufTarget<Desc extends DescMessage>(
  name: string,
  desc: Desc,
  samples: readonly MessageShape<Desc>[],
  read: (message: MessageShape<Desc>) => unknown,
): Target {
  return decoderTarget(
    name,
    samples.map((sample) => toBinary(desc, sample)),
    (bytes) => read(parseMessage(desc, bytes)),
  );
}

/** Reports parse errors to the sender, as Connect does. */
function parseMessage<Desc extends DescMessage>(desc: Desc, bytes: Uint8Array): MessageShape<Desc> {
  try {
    return fromBinary(desc, bytes);
  } catch (cause) {
    throw new AgentmaticError("InvalidArgument", "Invalid protobuf message.", { cause });
  }
}
