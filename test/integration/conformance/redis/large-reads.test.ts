/** Data that grows in small pieces stays readable through a REST service that limits each response. */
import { expect, test } from "vitest";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  commitStep,
  freshId,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../../support/redis.ts";

const pieces = Array.from({ length: 24 }, (_, index) => String(index).padEnd(100_000, "x"));

async function open(stack: AsyncDisposableStack) {
  const proxy = stack.use(await RestProxy.start(await sharedRedis()));
  proxy.maxResponseBytes = 2_000_000;
  const prefix = freshId("large");
  const rest = new RedisSaver({ url: proxy.url, token: proxy.token, prefix });
  const direct = new RedisSaver({ url: await sharedRedis(), prefix });
  for (const saver of [rest, direct]) stack.defer(() => saver.close());
  await direct.setup();
  await rest.setup();
  return { proxy, rest, direct };
}

function chat(checkpointer: RedisSaver) {
  return new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => a.concat(b), default: () => [] }) })
    .addNode("reply", () => ({}))
    .addEdge(START, "reply")
    .compile({ name: "chat", checkpointer });
}

test("reads a conversation and its history", async () => {
  await using stack = new AsyncDisposableStack();
  const { rest, direct } = await open(stack);
  const writer = chat(direct);
  for (const piece of pieces) await writer.invoke({ log: [piece] }, { threadId: "t" });
  expect((await chat(rest).getState({ threadId: "t" }))?.values.log).toEqual(pieces);
  const seqs = (await rest.commits({ threadId: "t", afterSeq: 0, limit: 1000 })).map(({ seq }) => seq);
  const history = await rest.list({ threadId: "t", limit: 1000 });
  expect(history.map(({ checkpoint }) => checkpoint.seq)).toEqual(seqs.toReversed());
  expect(seqs.length).toBeGreaterThanOrEqual(pieces.length);
});

test("a conversation that only grows is never written whole once it is large", async () => {
  await using stack = new AsyncDisposableStack();
  const { direct } = await open(stack);
  const turns = Array.from({ length: 8 }, (_, index) => String(index).padEnd(1_000_000, "x"));
  const writer = chat(direct);
  for (const turn of turns) await writer.invoke({ log: [turn] }, { threadId: "t" });
  const commits = await direct.commits({ threadId: "t", afterSeq: 0, limit: 1000 });
  expect(Math.max(...commits.map(({ checkpoint }) => checkpoint.values.log?.length ?? 0))).toBeLessThan(2_000_000);
  expect((await chat(direct).getState({ threadId: "t" }))?.values.log).toEqual(turns);
});

test("reads the writes of many tasks", async () => {
  await using stack = new AsyncDisposableStack();
  const { rest, direct } = await open(stack);
  const held = await admitAndClaim(direct);
  await commitStep(direct, held);
  const { threadId, fence } = held;
  const writes = pieces.map((piece, index) => taskWrites(held, `task-${10 + index}`, { data: bytes(piece) }));
  await direct.putWrites([{ fence, writes }]);
  const sizes = (found: readonly { data: Uint8Array }[] = []) => found.map(({ data }) => data.length);
  expect(sizes((await rest.get(threadId, ""))?.writes)).toEqual(sizes(writes));
  expect(sizes((await rest.commits({ threadId, afterSeq: 0, limit: 10 }))[0]?.writes)).toEqual(sizes(writes));
});

test("lists documents and runs", async () => {
  await using stack = new AsyncDisposableStack();
  const { rest, direct } = await open(stack);
  const keys = pieces.map((_, index) => `item/${10 + index}`);
  for (const [index, piece] of pieces.entries()) {
    await direct.putDocument({ key: keys[index]!, version: "v", expected: null, value: bytes(piece) });
    await admitRun(direct, { input: bytes(piece) });
  }
  for (const limit of [15, 100])
    expect((await rest.listDocuments({ prefix: "item/", limit })).map(({ key }) => key)).toEqual(keys.slice(0, limit));
  expect(await rest.listRuns({ limit: 100 })).toHaveLength(pieces.length);
});

test("a thread that is deleted between two replies is missing, not corrupt", async () => {
  await using stack = new AsyncDisposableStack();
  const { proxy, rest, direct } = await open(stack);
  const writer = chat(direct);
  for (const piece of pieces) await writer.invoke({ log: [piece] }, { threadId: "t" });
  await rest.get("t", "");
  const second = proxy.requests + 2;
  proxy.onRequest = async () => {
    if (proxy.requests === second) await direct.deleteThread("t");
    return true;
  };
  expect(await rest.get("t", "")).toBeUndefined();
});
