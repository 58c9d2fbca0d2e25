import { setImmediate } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConverseRequestSchema } from "../../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { createErrorMapper } from "../../../../../src/server/rpc/handler-errors.ts";
import { serveMultiplexedCalls } from "../../../../../src/server/rpc/runs/multiplex-server.ts";
import { VirtualClock } from "../../../../../src/testing/virtual-clock.ts";

test("stops reading calls while the client reads no responses, then answers all of them", async () => {
  const total = 6_000;
  let sent = 0;
  async function* requests() {
    // Every call has the same number, which must not hide any of them.
    for (; sent < total; sent++)
      yield create(ConverseRequestSchema, { questions: [{ number: 1, call: { case: "wait", value: {} } }] });
  }
  const responses = serveMultiplexedCalls(requests(), new AbortController().signal, {
    answer: async () => ({ case: "wait", value: {} }),
    mapError: createErrorMapper(undefined),
    timers: new VirtualClock(),
  });
  let answered = (await responses.next()).value?.answers?.length ?? 0;
  await setImmediate();
  expect(sent).toBeLessThan(total);
  for await (const { answers = [] } of responses) answered += answers.length;
  expect(answered).toBe(total);
});
