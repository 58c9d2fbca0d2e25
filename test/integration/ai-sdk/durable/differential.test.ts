/** Holds the same conversation with a plain `ToolLoopAgent` and with its durable form, and compares everything observable. */
import { readUIMessageStream } from "ai";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { AgentmaticError, MemorySaver, type Saver } from "../../../../src/mod.ts";
import { connectDurable, durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { chooseSeed, scaled } from "../../../support/seed.ts";
import { InProcessCluster } from "../../features/in-process-cluster.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { type GeneratedAgent, generateAgent, generateCallbacks } from "./generate-agent.ts";
import { serve } from "./serve-agent.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
vi.stubEnv("AGENTMATIC_LOG", "error");

type Mode = "generate" | "stream";

const seeds = (count: number) =>
  Array.from({ length: scaled(count, count * 15) }, (_, index) => chooseSeed() * 1_000 + index);
const name = "generated";

describe.each<Mode>(["generate", "stream"])("%s", (mode) => {
  // In the added seed, a browser's result follows an automatic denial in the same step.
  test.each([...seeds(10), 523_014_151_007])("in process, seed %i", async (seed) => {
    const generated = generateAgent(seed);
    const agent = durable(generated.agent, { name, checkpointer: new MemorySaver() });
    // Odd seeds keep the history on a thread. The others send all of it with each call, as the plain agent needs.
    const actual = await converse(agent, generated, mode, seed % 2 ? "t" : undefined);
    expect(actual).toEqual(await conversePlainly(seed, mode));
  });

  test.each(seeds(3))("on a cluster, seed %i", async (seed) => {
    const { agent, generated } = await deploy(seed + 100, (store) => new MemorySaver({ store }));
    expect(await converse(agent, generated, mode, "t")).toEqual(await conversePlainly(seed + 100, mode));
  });

  test.each(seeds(2))("through a URL, seed %i", async (seed) => {
    const generated = generateAgent(seed + 400);
    const agent = await connectDurable(name, await serve(durable(generated.agent, { name }).graph));
    const [actual, expected] = [await converse(agent, generated, mode, "t"), await conversePlainly(seed + 400, mode)];
    // A connected agent lacks the output setting, so it has no partial outputs.
    expect(actual).toEqual({ ...expected, turns: expected.turns.map(({ partials: _partials, ...turn }) => turn) });
  });

  test.each(seeds(3))("on a cluster whose worker is lost after a write, seed %i", async (seed) => {
    let writes = 0;
    const isLost = () => ++writes % (3 + (seed % 4)) === 0 && writes < 15;
    const { agent, generated } = await deploy(seed + 200, (store) => losingSaver(store, isLost));
    const [actual, expected] = [await converse(agent, generated, mode, "t"), await conversePlainly(seed + 200, mode)];
    expect(actual.turns.map(({ result, message }) => [result, message])).toEqual(
      expected.turns.map(({ result, message }) => [result, message]),
    );
    expect(new Set(actual.log)).toEqual(new Set(expected.log));
  });

  test.each(seeds(1))("killed before and after every write, seed %i", async (seed) => {
    const plain = generateAgent(seed + 300);
    const [first] = (await converse(plain.agent, plain, mode, undefined, 1)).turns;
    const expected = withoutCaller(plain.log);
    let generated = generateAgent(seed + 300);
    const { cuts, values } = await checkCrashes({
      graph: () => durable(generated.agent, { name }).graph,
      input: { call: { mode, parameters: { prompt: "Hello", options: plain.options } } },
      reset() {
        // Only what was in flight at the kill may be repeated, which is never more than a step's parallel calls.
        expect(generated.log.length).toBeLessThanOrEqual(expected.length + 6);
        generated = generateAgent(seed + 300);
      },
      // The stored result has timestamps and durations.
      select: ({ messages }: Wire) => messages,
      effects: () => void expect(withoutCaller(new Set(generated.log))).toEqual(withoutCaller(new Set(expected))),
    });
    expect(cuts).toBeGreaterThan(3);
    expect(values).toHaveLength(1 + first!.result.responseMessages.length);
  });
});

async function deploy(seed: number, openSaver: (store: MemoryStore) => Saver) {
  const generated = generateAgent(seed);
  const store = new MemoryStore();
  const perWorker = [0, 1].map(() => ({ saver: openSaver(store) }));
  const { plan } = durable(generated.agent, { name }).graph;
  const cluster = await InProcessCluster.start([plan], { saver: () => new MemorySaver({ store }), perWorker });
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const binding = { checkpointer: cluster.saver, cluster: { runner: () => cluster.coordinator } };
  return { agent: durable(generated.agent, { name, ...binding }), generated };
}

/** The worker's attempt ends as if another had taken its thread, just after a write has been stored. */
function losingSaver(store: MemoryStore, isLost: () => boolean): Saver {
  const saver: Wire = new MemorySaver({ store });
  for (const method of ["commit", "putWrites"]) {
    const write = saver[method].bind(saver);
    saver[method] = async (batch: Wire[]) => {
      const results = await write(batch);
      if (batch.some(({ finish }) => finish) || !isLost()) return results;
      throw new AgentmaticError("FencedOut", "The test has taken the thread.");
    };
  }
  return saver;
}

function conversePlainly(seed: number, mode: Mode): ReturnType<typeof converse> {
  const generated = generateAgent(seed);
  return converse(generated.agent, generated, mode, undefined);
}

/** Answers each approval and browser tool until the model ends, and then asks once more. */
async function converse(
  agent: Wire,
  { options, log, note }: GeneratedAgent,
  mode: Mode,
  threadId: string | undefined,
  maxTurns = 4,
) {
  const callbacks = generateCallbacks("caller", note);
  const history: Wire[] = [];
  const turns: { result: Wire; chunks?: unknown; message?: unknown; partials?: unknown }[] = [];
  let added: Wire[] = [{ role: "user", content: "Hello" }];
  while (turns.length < maxTurns) {
    history.push(...added);
    const limits = "graph" in agent && { threadId, maxAttempts: 20 };
    const result = await agent[mode]({ messages: threadId ? added : [...history], options, ...limits, ...callbacks });
    const stream = mode === "stream" && (await readStream(result, agent.tools !== undefined));
    const summary = await summarize(result);
    turns.push(normalize({ result: summary, ...stream }));
    history.push(...summary.responseMessages);
    const answers = answerOpenCalls(await result.finalStep);
    if (answers.length === 0 && added[0].content === "Thanks") break;
    added = [answers.length > 0 ? { role: "tool", content: answers } : { role: "user", content: "Thanks" }];
  }
  return { turns, log: log.toSorted() };
}

function answerOpenCalls({ content }: Wire): Wire[] {
  return content.flatMap(({ type, isAutomatic, approvalId, toolCall, toolCallId, toolName, invalid }: Wire) => {
    if (type === "tool-approval-request" && !isAutomatic)
      return { type: "tool-approval-response", approvalId, approved: toolCall.input.n % 4 !== 3 };
    const isForBrowser = type === "tool-call" && toolName === "locate" && !invalid;
    return isForBrowser ? { type: "tool-result", toolCallId, toolName, output: { type: "text", value: "Oslo" } } : [];
  });
}

async function summarize(result: Wire): Promise<Wire> {
  const names = ["text", "reasoningText", "finishReason", "stoppedBy", "totalUsage", "sources", "responseMessages"];
  const fields = await Promise.all(names.map(async (field) => [field, await result[field]]));
  const steps = (await result.steps).map(({ stepNumber, model, content, usage, toolResults, files }: Wire) => ({
    stepNumber,
    model,
    usage,
    content: content.map(({ error, file: _file, ...part }: Wire) => ({ ...part, error: error && String(error) })),
    results: toolResults.length,
    files: files.map(({ base64 }: Wire) => base64),
  }));
  const output = await (async () => await result.output)().catch((error) => error.name);
  return { ...Object.fromEntries(fields), steps: steps.map(sortResults), output };
}

async function readStream(result: Wire, hasOutputSetting: boolean): Promise<object> {
  const options = { sendSources: true, onError: String };
  const chunks: Wire[] = await collect(result.toUIMessageStream(options));
  // A page gets the chunks as JSON.
  const stream = (ReadableStream as Wire).from(JSON.parse(JSON.stringify(chunks)));
  // A continued answer refers to the calls of the previous message.
  const message = chunks[1].type === "start-step" ? (await collect(readUIMessageStream({ stream }))).at(-1) : undefined;
  const isOutput = ({ type }: Wire) => type.startsWith("tool-output");
  return {
    message: message?.parts.map(({ id: _id, ...part }: Wire) => part),
    chunks: [
      // The SDK gives a repeated part ID a random replacement.
      chunks.filter((chunk) => !isOutput(chunk)).map(({ id: _id, ...chunk }) => chunk),
      chunks.filter(isOutput).toSorted(byCallId),
    ],
    partials: hasOutputSetting ? await collect(result.partialOutputStream) : undefined,
  };
}

/** Parallel tools finish in any order. */
function sortResults(step: Wire): Wire {
  const isResult = ({ type }: Wire) => type === "tool-result" || type === "tool-error";
  return {
    ...step,
    content: [
      ...step.content.filter((part: Wire) => !isResult(part)),
      ...step.content.filter(isResult).toSorted(byCallId),
    ],
  };
}

function byCallId(a: Wire, b: Wire): number {
  return a.toolCallId.localeCompare(b.toolCallId);
}

/** Numbers the random IDs, so that only their identity is compared. Signatures depend on them. */
function normalize(value: object): Wire {
  const ids: string[] = [];
  return JSON.parse(
    JSON.stringify(value, (key, item) => (key === "signature" ? typeof item : item)).replace(
      /aitxt-\w{24}/g,
      (id) => `id-${ids.includes(id) ? ids.indexOf(id) : ids.push(id) - 1}`,
    ),
  );
}

/** A run that is started through the graph has no caller. */
function withoutCaller(lines: Iterable<string>): string[] {
  return [...lines].filter((line) => !line.startsWith('["caller"')).sort();
}
