import { expect, test } from "vitest";
import type { JoinedEvent } from "../../../../../../src/run/api/runs-api.ts";
import { V2EventEncoder } from "../../../../../../src/server/langgraph-api/streams/protocol-v2/event-encoder.ts";

type TestEvent = Pick<JoinedEvent, "kind" | "data"> & { readonly seq?: number };

const token = (delta: string, id = "m"): TestEvent => ({ kind: "messages", data: [{ id, delta }, { step: 1 }] });
const gap: TestEvent = { kind: "gap", data: {} };
const retract: TestEvent = { kind: "retract", data: {} };
const commit: TestEvent[] = [
  { kind: "updates", seq: 2, data: { messages: [{ type: "ai", id: "m", content: "abc" }] } },
  { kind: "checkpoints", seq: 2, data: { step: 1 } },
];

test.each([
  ["inside a message", [token("a"), gap, token("c")], ["a", "bc"]],
  ["at the end of a message", [token("a"), gap], ["a", "bc"]],
  ["in a lost attempt", [token("w"), gap, token("x"), retract, token("ab"), token("c")], ["w", "ab", "c"]],
])("no text has a hole after a gap %s", (_, events, expected) => {
  const run = { runId: "r", threadId: "t", status: "running", createdAtMs: 0, graph: { name: "g" } } as const;
  const encoder = new V2EventEncoder(run, undefined, 1);
  const header = {
    type: "event",
    id: "",
    attempt: 1,
    seq: 0,
    ns: "",
    node: "n",
    taskId: "",
    correlationId: "",
  } as const;
  const deltas = [...events, ...commit, token("next", "m2")]
    .flatMap((event) => encoder.encode({ ...header, ...event }))
    .flatMap(({ data }) => (data as { delta?: { text: string } }).delta?.text ?? []);
  expect(deltas).toEqual([...expected, "next"]);
});
