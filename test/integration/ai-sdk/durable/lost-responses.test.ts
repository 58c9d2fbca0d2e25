/** A worker is lost in the middle of a response, which the next worker requests again. Readers must not end up with parts of both. */
import { readUIMessageStream, ToolLoopAgent, tool } from "ai";
import { expect, test, vi } from "vitest";
import { currentContextOrNone } from "../../../../src/engine/graph/nodes/node-context.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { chooseSeed, generator, scaled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say, toChunks } from "./mock-model.ts";
import { deploy, inputSchema, prompt } from "./shop.ts";

vi.stubEnv("AGENTMATIC_LOG", "error");

const tools = { refund: tool({ inputSchema, execute: () => "paid" }) };
const replaced = errorWith("FailedPrecondition", { reason: "response-replaced" });
const seeds = Array.from({ length: scaled(10, 300) }, (_, index) => chooseSeed() * 1_000 + index);

test.each([
  ["continues if the model repeats the text under another ID", "It is done.", "First.It is done."],
  ["fails if the model changes the text", "All done.", replaced],
  ["fails if the model ends earlier", "It ", replaced],
])("textStream %s", async (_what, again, expected) => {
  const { result, loseWorker } = await startCall([toChunks(say("It is done."), 7).slice(0, 3)], [say(again)]);
  const streamed = readText(result).catch((error) => error);
  await loseWorker();
  expect([await streamed, await result.text, await readText(result)]).toEqual([expected, again, `First.${again}`]);
});

test.each(seeds)("readers get the plain agent's answer or an error, seed %i", async (seed) => {
  const random = generator(seed);
  const pick = <Item>(...items: Item[]) => items[Math.floor(random() * items.length)]!;
  const respond = () => [
    ...pick([], [{ type: "reasoning", text: pick("Let me see.", "Let us see.") }]),
    ...pick([], [say("It is done.")], [say("It is done."), say(pick("Bye now.", "Bye then."))], [say("It was done.")]),
    call(pick("b", "c"), "refund"),
  ];
  const final = respond();
  const cut = (chunks: Wire[]) => chunks.slice(0, 1 + Math.floor(random() * (chunks.length - 1)));
  const lost = pick([1], [1, 2]).map(() => cut(pick(final, respond(), respond()).flatMap(toChunks)));
  const { result, plain, loseWorker } = await startCall(lost, final);
  const read = (each: Wire) =>
    Promise.all([readMessages(each), readText(each).catch((error) => error), readParts(each).catch((error) => error)]);
  const reading = read(result);
  for (const _ of lost) await loseWorker();
  const actual = await reading;
  const expected = await read(await plain.stream({ prompt }));
  expect(actual).toEqual(expected.map((value, index) => (actual[index] instanceof Error ? replaced : value)));
  expect(await read(result)).toEqual(expected);
});

/** The second step gets each of the `lost` responses, which never end, and then the `final` one. */
async function startCall(lost: readonly Wire[][], final: Wire[]) {
  const workers: number[] = [];
  const model = mockModel((turn) => {
    if (turn !== 1) return turn === 0 ? [say("First."), call("a", "refund")] : [say("Last.")];
    const parts = lost[workers.length];
    if (!parts) return final;
    workers.push(currentContextOrNone()!.config.index as number);
    return [...parts, { type: "raw", rawValue: workers.length }, () => new Promise(() => undefined)];
  });
  const plain = new ToolLoopAgent({ model, tools, include: { rawChunks: true } });
  const { agent, cluster } = await deploy(plain, lost.length + 1);
  const result = await agent.stream({ prompt, maxAttempts: 5 });
  let [arrived, losses] = [0, 0];
  const messageMetadata = ({ part }: Wire) => {
    arrived = part.rawValue ?? arrived;
  };
  void collect(result.toUIMessageStream({ messageMetadata }));
  const loseWorker = async () => {
    await until(() => arrived > losses, { what: "the last part of the response that will be lost" });
    await cluster.workers[workers[losses++]!]!.drain(0);
  };
  return { result, plain, loseWorker };
}

async function readText({ textStream }: Wire): Promise<string> {
  return (await collect(textStream)).join("");
}

async function readParts({ stream }: Wire): Promise<unknown> {
  const parts = (await collect<Wire>(stream)).filter(({ type }) => type !== "raw");
  return parts.map(({ type, text, delta, toolCallId }) => [type, text ?? delta ?? toolCallId]);
}

/** Returns what the page shows, and what the backend would save. */
async function readMessages(result: Wire): Promise<unknown> {
  const saved: Wire[] = [];
  const save = ({ responseMessage, messages }: Wire) => void saved.push(responseMessage, ...messages);
  const stream = result.toUIMessageStream({ onError: String, onStepEnd: save, onEnd: save });
  const shown = (await collect(readUIMessageStream({ stream, terminateOnError: true }))).at(-1);
  return [shown, ...saved].map(({ parts }) => parts.map(({ id: _id, ...part }: Wire) => part));
}
