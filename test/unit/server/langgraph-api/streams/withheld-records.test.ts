import { expect, it } from "vitest";
import { MemorySaver } from "../../../../../src/mod.ts";
import { systemPorts as ports } from "../../../../../src/ports.ts";
import { RecordStore } from "../../../../../src/server/langgraph-api/record-store.ts";
import type { ApiCall } from "../../../../../src/server/langgraph-api/request/api-call-context.ts";
import { AbandonedMessageRemover } from "../../../../../src/server/langgraph-api/streams/protocol-v2/abandoned-message-remover.ts";
import { TokenBoundaryLog } from "../../../../../src/server/langgraph-api/streams/protocol-v2/token-boundary-log.ts";
import { DocumentBackedStore } from "../../../../../src/storage/long-term-store/document-backed-store.ts";

it("a subscriber does without the records that another subscriber's residency rule withholds", async () => {
  const saver = new MemorySaver({ region: "eu-west-1" });
  const subscriber = (isInside: boolean) => {
    const items = new DocumentBackedStore(saver, {
      ports,
      residency: { regions: ["eu-west-1"] },
      allows: () => isInside,
    });
    return { ports, records: new RecordStore(items, {}, {}) } as ApiCall;
  };
  const [inside, outside] = [subscriber(true), subscriber(false)];
  await inside.records.put("streamed-messages", "run", { started: [] });
  new TokenBoundaryLog(inside, "run").markInterrupted(["m1"]);
  await expect
    .poll(() => new TokenBoundaryLog(inside, "run").readInterruptedIds(), { timeout: 10_000 })
    .toEqual(["m1"]);
  expect(await new TokenBoundaryLog(outside, "run").readInterruptedIds()).toEqual([]);
  await expect(new AbandonedMessageRemover(outside, "run", true).load()).resolves.toBeUndefined();
});
