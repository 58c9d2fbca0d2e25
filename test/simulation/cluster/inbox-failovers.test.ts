/** A thread and its signal inbox go back separately: the inbox in a Redis Cluster failover, and the thread in time travel. */

import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { copyThread } from "../../../src/storage/transfer/mod.ts";
import { filterInbox, SignalInbox } from "../../../src/storage/waits/signal-inbox.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { untilPause } from "../../support/until-pause.ts";

const thread = { threadId: "t" };
const range = (length: number) => Array.from({ length }, (_, index) => `n${index}`);

/** Each step of the graph consumes `batch` signals. A signal's payload is also its idempotency key. */
function setup() {
  const ports = virtualPorts();
  const saver = new MemorySaver();
  const graph = new StateGraph({
    batch: Annotation<number>(),
    log: Annotation<unknown[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  })
    .addNode("listen", async ({ batch }, ctx) => ({
      log: await Promise.all(range(batch).map(() => ctx.waitForSignal("text"))),
    }))
    .addEdge(START, "listen")
    .compile({ checkpointer: saver, ports });
  const send = (text: string, threadId = "t") => new SignalInbox(saver, threadId, ports).append("text", text, text);
  const listen = async (batch = 1, config = {}) =>
    (await ports.settle(graph.invoke({ batch }, { threadId: "t", ...config }))).log;
  const consume = async (texts: string[]) => {
    for (let start = 0; start < texts.length; start += 100) {
      const batch = texts.slice(start, start + 100);
      for (const text of batch) await send(text);
      await listen(batch.length);
    }
  };
  const readInbox = async () => (await saver.getDocument("signal/t"))!;
  const replaceInbox = async (value: Uint8Array | undefined) => {
    const { key, version } = await readInbox();
    if (value) await saver.putDocument({ key, value, version: ports.ids.next(), expected: version });
    else await saver.deleteDocument(key, version);
  };
  return { graph, ports, saver, send, listen, consume, readInbox, replaceInbox };
}

test("a key that is used again after 500 signals counts again after time travel", async () => {
  const { saver, send, listen, consume } = setup();
  await consume(["one"]);
  const { checkpointId } = (await saver.get("t", ""))!.checkpoint;
  await consume(range(500));

  expect(await send("one")).toBe(true);
  await send("two");

  expect(await listen(1, { checkpointId })).toEqual(["one", "one"]);
});

test("an inbox that has lost 100 deliveries drops those signals, and gets their keys back", async () => {
  const { send, listen, consume, readInbox, replaceInbox } = setup();
  await send("n0");
  const { value } = await readInbox();
  await consume(range(100));
  await replaceInbox(value);

  await send("n1");
  await send("new");

  expect(await listen()).toEqual([...range(100), "new"]);
  expect(await send("n2")).toBe(false);
});

test("an inbox that has lost more fails every wait until the failed run is continued", async () => {
  const { graph, ports, send, listen, consume, readInbox, replaceInbox } = setup();
  await consume(["counted"]);
  await send("n0");
  await send("n1");
  const { value } = await readInbox();
  await consume(range(101));
  await replaceInbox(value);
  await send("new");

  const refusal = { code: "DataLoss", details: { reason: "signal-receipts-lost" } };
  await expect(listen()).rejects.toMatchObject(refusal);
  await expect(listen()).rejects.toMatchObject(refusal);
  await ports.settle(untilPause(graph, null, thread));

  expect(await listen()).toEqual(["counted", ...range(101), "n0", "new"]);
});

test("a worker whose claim went back with the inbox leaves the signals there", async () => {
  const { graph, ports, saver, send, consume, readInbox, replaceInbox } = setup();
  await send("one");
  const { value } = await readInbox();
  await consume(["one"]);
  await replaceInbox(value);
  const putWrites = saver.putWrites.bind(saver);
  await untilPause(graph, { batch: 1 }, thread);
  vi.spyOn(saver, "putWrites").mockImplementation((batch) =>
    putWrites(batch.map((request) => ({ ...request, fence: { ...request.fence, epoch: -1 } }))),
  );

  await ports.advance(1_000);

  expect((await readInbox()).value).toEqual(value);
});

test("the erasure of a sender is not taken for a failover", async () => {
  const { send, listen, consume, readInbox, replaceInbox } = setup();
  await consume(range(101));
  await send("erased");
  await replaceInbox(filterInbox(await readInbox(), () => false));
  await send("new");

  expect((await listen()).at(-1)).toBe("new");
});

test("an inbox that release 0.3 has erased gets one warning", async () => {
  const { ports, send, listen, consume, replaceInbox } = setup();
  const log = vi.spyOn(ports.logger, "log");
  await consume(range(101));
  await replaceInbox(undefined);

  for (const text of ["new", "next"]) {
    await send(text);
    expect((await listen()).at(-1)).toBe(text);
  }
  const warnings = log.mock.calls.filter(([level]) => level === "warn");
  expect(warnings).toMatchObject([["warn", expect.any(String), { reason: "signal-receipts-lost" }]]);
});

test("a copy without the inbox does not use the receipts of its source", async () => {
  const { saver, send, listen, consume, replaceInbox } = setup();
  await consume(["one"]);
  await replaceInbox(undefined);
  await copyThread(saver, "t", { threadId: "copy" });
  await send("one", "copy");
  await send("two", "copy");

  expect(await listen(1, { threadId: "copy" })).toEqual(["one", "one"]);
});
