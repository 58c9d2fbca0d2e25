import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { describe, expect, it } from "vitest";
import type { PeerFrame } from "../../../../src/cluster/peer/peer-protocol-types.ts";
import type { Entry, Message } from "../../../../src/cluster/raft/types.ts";
import { ExchangeRequestSchema, RaftMessageSchema } from "../../../../src/server/rpc/gen/agentmatic/v1/raft_pb.ts";
import { frameFromWire, frameToWire } from "../../../../src/server/rpc/peer/proto-conversion.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const sent = { from: 1, to: 2, term: 2 ** 40 };
const committed = { commit: 6, commitTerm: 2 };
const last = { lastIndex: 9, lastTerm: 3 };
const change = {
  transition: "joint-explicit",
  steps: [
    { type: "add-voter", id: 4 },
    { type: "add-learner", id: 5 },
    { type: "remove", id: 1 },
  ],
  context: Uint8Array.of(1, 2),
} as const;
const entries: readonly Entry[] = [
  { index: 8, term: 2, type: "normal", data: new Uint8Array() },
  { index: 9, term: 3, type: "conf-change", change },
  { index: 10, term: 3, type: "conf-change", change: { transition: "auto", steps: [] } },
];
const conf = { voters: [1, 2], outgoing: [3], learners: [4], learnersNext: [5], autoLeave: true };

const messages: readonly Message[] = [
  { ...sent, type: "append", prevIndex: 7, prevTerm: 2, entries, commit: 6 },
  { ...sent, type: "append-response", index: 0 },
  { ...sent, type: "append-response", index: 9, reject: { hintIndex: 0, hintTerm: 0 } },
  { ...sent, ...committed, ...last, type: "vote", transfer: true },
  { ...sent, ...committed, ...last, type: "pre-vote", transfer: false },
  { ...sent, ...committed, type: "vote-response", granted: true },
  { ...sent, ...committed, type: "pre-vote-response", granted: false },
  { ...sent, type: "heartbeat", commit: 6 },
  { ...sent, type: "heartbeat", commit: 6, context: "" },
  { ...sent, type: "heartbeat-response", context: "read" },
  {
    ...sent,
    type: "propose",
    entries: [
      { type: "normal", data: Uint8Array.of(7) },
      { type: "conf-change", change },
    ],
  },
  { ...sent, type: "read-index", context: "read" },
  { ...sent, type: "read-index-response", index: 9, context: "read" },
  { ...sent, type: "transfer-leader", target: 3 },
  { ...sent, type: "timeout-now" },
];

function roundTrip(frame: PeerFrame): readonly PeerFrame[] {
  return frameFromWire(fromBinary(ExchangeRequestSchema, toBinary(ExchangeRequestSchema, frameToWire(frame))));
}

describe("peer frames", () => {
  it("round-trip through protobuf", () => {
    const hello = { cluster: "a:1,b:1,c:1", zone: "eu", address: "a:1", disk: "d", id: 1, boot: 3 };
    const loads = new Map([[1, { active: 1, slots: 2, queued: 3 }]]);
    const snapshot = { index: 9, term: 3, conf, data: new Uint8Array() };
    const frames: readonly PeerFrame[] = [
      { type: "hello", hello },
      ...messages.map((message) => ({ type: "messages", messages: [message], loads }) as const),
      { type: "part", message: { ...sent, type: "snapshot", snapshot }, data: Uint8Array.of(1), last: false },
      { type: "part", data: Uint8Array.of(2), last: true },
    ];
    for (const frame of frames) expect(roundTrip(frame)).toEqual([frame]);
  });

  it("are skipped if their kind is unknown, and rejected if invalid", () => {
    expect(frameFromWire(create(ExchangeRequestSchema, {}))).toEqual([]);
    const unknown = create(ExchangeRequestSchema, { frame: { case: "messages", value: { messages: [{ from: 1n }] } } });
    expect(frameFromWire(unknown)).toEqual([{ type: "messages", messages: [], loads: new Map() }]);
    const entries = [{ content: { case: "change", value: {} } }] as const;
    const message = create(RaftMessageSchema, { body: { case: "propose", value: { entries: [...entries] } } });
    const wrong = create(ExchangeRequestSchema, { frame: { case: "messages", value: { messages: [message] } } });
    expect(() => frameFromWire(wrong)).toThrow(invalidField("messages[0].entries[0]"));
  });
});

it("refuses the hello of a peer that names no store format", () => {
  const hello = create(ExchangeRequestSchema, { frame: { case: "hello", value: { cluster: "a:1", memberId: 1n } } });
  expect(() => frameFromWire(hello)).toThrow(errorWith("FailedPrecondition", { reason: "format-mismatch" }));
});
