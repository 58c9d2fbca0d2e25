/**
 * Runs a table of situations through every way to write an agent, so that an option means the same in each. Each test file of this
 * folder has the rows of one topic.
 */
import * as ai from "ai";
import { describe, test } from "vitest";
import type { App } from "../../../../adapters/app/mod.ts";
import { Agent, AgentmaticError, Command, MemorySaver, type Saver, workflow } from "../../../../src/mod.ts";
import { createReactAgent } from "../../../../src/sdk/agent/react-agent.ts";
import { durable, durableCall } from "../../../../src/sdk/ai-sdk/mod.ts";
import * as turn from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { chunksOf } from "../turn/deploy-turn.ts";

export const ways = ["builder", "durable", "turn", "durableCall"] as const;

export type Way = (typeof ways)[number];

export interface AgentSpec {
  readonly model: Wire;
  /** The AI SDK's tools, which may be spread to add policies. */
  readonly tools?: Wire;
  /** What both the SDK and the builder take under the same name, such as `prepareStep` and `maxRetries`. */
  readonly settings?: Wire;
  /** What `durable`, `durableTurn`, `durableCall` and the builder take under the same name, such as `budget` and `price`. */
  readonly options?: Wire;
  /** Whether the caller streams. A turn then answers with a UI message stream, whose requests `approve` cannot answer. */
  readonly streams?: boolean;
}

type Check = (agent: TestAgent) => Promise<void>;

/** `except` says for each way that the row does not apply to why that is so. */
export type Situation = Check | { readonly except: Partial<Record<Way, string>>; readonly check: Check };

export function describeSituations(situations: Readonly<Record<string, Situation>>): void {
  for (const [name, situation] of Object.entries(situations)) {
    const { except = {}, check } = typeof situation === "function" ? { check: situation } : situation;
    describe(name, () => {
      test.each(ways.filter((way) => !(way in except)))("%s", (way) => check(new TestAgent(way)));
    });
  }
}

const maxModelCalls = 1_000;
const name = "agent";

/** One conversation with an agent in an app. */
export class TestAgent {
  readonly way: Way;
  readonly threadId = "t";
  readonly saver: Saver;
  app!: App<{ agent: Wire }>;
  /** The run of the latest `ask` or `approve`. */
  runId = "";
  #spec!: AgentSpec;
  /** The history that the application keeps for a turn or a `durableCall`. */
  readonly #messages: Wire[] = [];
  readonly #writes: unknown[] = [];
  #runCount = 0;
  #isCrashing = false;

  constructor(way: Way) {
    const lostFences = new Set<string>();
    this.way = way;
    this.saver = interceptSaver(new MemorySaver(), (method, [batch]: Wire[], write) => {
      if (method !== "commit" && method !== "putWrites") return write();
      const fence = JSON.stringify(batch[0].fence);
      if (this.#isCrashing) lostFences.add(fence);
      this.#isCrashing = false;
      if (lostFences.has(fence)) return Promise.reject(new AgentmaticError("FencedOut", "The worker is lost."));
      this.#writes.push(batch);
      return write();
    });
  }

  /** Starts the app, or replaces it with one that has other code. */
  async deploy(spec: AgentSpec): Promise<void> {
    await this.app?.close({ drainMs: 0 });
    this.#spec = spec;
    this.app = await inApp({ agent: definitions[this.way](spec) }, this.saver);
  }

  /** Loses the current attempt of the run before its next write, as if its process had been killed. */
  crash(): void {
    this.#isCrashing = true;
  }

  /** Whether a run has written this text to the store. */
  hasStored(text: string): boolean {
    const has = (value: unknown): boolean =>
      value instanceof Uint8Array
        ? Buffer.from(value).includes(text)
        : Object(value) === value && Object.values(value!).some(has);
    return has(this.#writes);
  }

  async untilStored(text: string): Promise<void> {
    await until(() => this.hasStored(text), { what: `a write of ${text}` });
  }

  /** Sends a message, and returns the text that the caller gets. */
  ask(prompt = "Go.", runOptions: object = {}): Promise<string> {
    return this.#send({ role: "user", content: prompt }, runOptions);
  }

  /** Sends the conversation's only message again with its `runId`, as a caller does that has lost the answer. */
  repeat(prompt = "Go."): Promise<string> {
    this.#messages.length = this.#runCount = 0;
    return this.ask(prompt);
  }

  /** Approves every open request. */
  async approve(): Promise<string> {
    const { threadId } = this;
    if (this.way === "builder") {
      const { interrupts } = await this.app.graphs.agent.getState({ threadId });
      const resume = Object.fromEntries(interrupts.map(({ id }: Wire) => [id, true]));
      return (await this.app.graphs.agent.invoke(new Command({ resume }), { threadId })).text;
    }
    const content = this.#messages
      .findLast(({ role }) => role === "assistant")
      .content.filter(({ type }: Wire) => type === "tool-approval-request")
      .map(({ approvalId }: Wire) => ({ type: "tool-approval-response", approvalId, approved: true }));
    return await this.#send({ role: "tool", content }, {});
  }

  /** Returns the latest run once it has ended. */
  async waitForRun(): Promise<Wire> {
    return (await this.app.runs.wait(this.runId)).run;
  }

  /** Retries the latest run, and returns it once it has ended. */
  async retry(options: object = {}): Promise<Wire> {
    await this.app.runs.retry(this.runId, options);
    return await this.waitForRun();
  }

  async #send(message: Wire, runOptions: object): Promise<string> {
    const { agent } = this.app.graphs;
    this.runId = `run-${++this.#runCount}`;
    const run = { threadId: this.threadId, runId: this.runId, ...runOptions };
    if (this.way === "builder") return (await agent.invoke({ messages: [message] }, run)).text;
    const messages = [...this.#messages, message];
    const result =
      this.way === "durable"
        ? await agent[this.#spec.streams ? "stream" : "generate"]({ messages: [message], ...run })
        : await (this.way === "turn" ? agent(messages, run) : agent.invoke(messages, run));
    if (result instanceof Response) return await readText(result);
    const answer = await readAnswer(result);
    this.#messages.push(message, ...answer.responseMessages);
    return answer.text;
  }
}

const definitions: Record<Way, (spec: AgentSpec) => object> = {
  builder: ({ model, tools, settings, options }) =>
    new Agent(createReactAgent({ name, llm: model, tools, maxSteps: 2 * maxModelCalls, ...settings, ...options })),
  durable: (spec) => durable(new ai.ToolLoopAgent(toSdkSettings(spec)), { name, ...spec.options }),
  turn: (spec) =>
    turn.durableTurn({ name, ...spec.options }, async (messages: Wire) => {
      const settings = { id: "answer", ...toSdkSettings(spec), messages };
      if (!spec.streams) return await readAnswer(await turn.generateText(settings));
      const { stream } = turn.streamText(settings);
      // After an approval, `onEnd` would need the UI message that the response continues.
      const saving = messages.at(-1).role === "user" && { onEnd() {} };
      return ai.createUIMessageStreamResponse({ stream: turn.toUIMessageStream({ stream, ...saving }) });
    }),
  durableCall: (spec) =>
    workflow(name, (messages: Wire, context) =>
      durableCall(context, { id: "answer", ...spec.options }, async (wrap) => {
        const settings = wrap({ ...toSdkSettings(spec), messages });
        return await readAnswer(spec.streams ? ai.streamText(settings) : await ai.generateText(settings));
      }),
    ),
};

function toSdkSettings({ model, tools, settings }: AgentSpec): Wire {
  return { model, tools, stopWhen: ai.isStepCount(maxModelCalls), ...settings };
}

/** An application needs the response's messages only to answer an approval, and they may be too large for a run's output. */
async function readAnswer(result: Wire): Promise<{ text: string; responseMessages: Wire[] }> {
  const [text, all] = [await result.text, await result.responseMessages];
  const asks = JSON.stringify(all.at(-1) ?? {}).includes("tool-approval-request");
  return { text, responseMessages: asks ? all : all.slice(-1) };
}

async function readText(response: Response): Promise<string> {
  const chunks = await chunksOf(response);
  const error = chunks.find(({ type }) => type === "error");
  if (error) throw new Error(error.errorText);
  const lastStep = chunks.slice(chunks.findLastIndex(({ type }) => type === "start-step"));
  return lastStep.flatMap(({ type, delta }) => (type === "text-delta" ? delta : [])).join("");
}
