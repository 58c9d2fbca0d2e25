/** Generates the settings of a `ToolLoopAgent`, and a model that exercises them, from a seed. */
import { APICallError, dynamicTool, hasToolCall, isStepCount, Output, ToolLoopAgent, tool, toolSearch } from "ai";
import { z } from "zod";
import { generator } from "../../../support/seed.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";

export interface GeneratedAgent {
  readonly agent: ToolLoopAgent<Wire, Wire, Wire, Wire>;
  readonly options: unknown;
  /** Every model request, tool execution, decision and callback, each as a line that occurs once per conversation. */
  readonly log: string[];
  readonly note: Note;
}

class Receipt {
  readonly paidAt = new Date(0);
  readonly #amount: number;

  constructor(amount: number) {
    this.#amount = amount;
  }

  toJSON(): object {
    return { amount: this.#amount, paidAt: this.paidAt };
  }
}

export function generateAgent(seed: number): GeneratedAgent {
  const random = generator(seed);
  const chance = (probability: number) => random() < probability;
  const pick = <Item>(items: readonly Item[]) => items[Math.floor(random() * items.length)]!;
  const log: string[] = [];
  const note = <Value>(value: Value, ...fields: unknown[]): Value => {
    log.push(JSON.stringify(fields));
    return value;
  };
  const hasOutput = chance(0.3);
  const steps = Array.from({ length: Math.floor(random() * 4) }, (_, step) => generateResponse(step, chance, pick));
  const responses = [...steps, [say(hasOutput ? '{"total": 12, "note": "all done"}' : "It is all done.")]];
  const overloadedTurns = new Set(responses.flatMap((_, turn) => (chance(0.15) ? turn : [])));
  const model = (modelId: string) =>
    mockModel((turn, { abortSignal: _signal, ...request }) => {
      if (overloadedTurns.delete(turn)) throw note(overloadedError(), "overloaded", turn);
      return note(responses[turn] ?? responses.at(-1)!, "model", modelId, request);
    }, modelId);
  const [small, large] = [model("small"), model("large")];
  const callbacks = (owner: string) => generateCallbacks(owner, note);
  const approvalOf = (id: string, n: number) =>
    note((["approved", "denied", "user-approval"] as const)[n % 3], "toolApproval", id);
  const refine = ({ n }: Wire) => ({ n: n + 100 });
  const hasOptions = chance(0.3);
  const settings: Wire = {
    model: small,
    instructions: "Be brief.",
    temperature: pick([undefined, 0.5]),
    tools: generateTools(note, chance),
    toolCallConcurrency: pick([undefined, undefined, 1]),
    stopWhen: pick([undefined, undefined, isStepCount(2), [hasToolCall("count"), isStepCount(5)]]),
    toolApproval: pick([
      undefined,
      { pay: "user-approval" },
      { pay: ({ n }: Wire, { toolCallId }: Wire) => approvalOf(toolCallId, n) },
      ({ toolCall }: Wire) =>
        toolCall.toolName === "pay" ? approvalOf(toolCall.toolCallId, toolCall.input.n) : undefined,
    ]),
    ...(hasOutput && { output: Output.object({ schema: z.object({ total: z.number(), note: z.string() }) }) }),
    ...(chance(0.5) && {
      repairToolCall: async ({ toolCall }: Wire) =>
        note({ ...toolCall, toolName: "add", input: '{"n":7}' }, "repair", toolCall),
    }),
    ...(chance(0.3) && { experimental_refineToolInput: { add: refine, pay: refine } }),
    ...(chance(0.5) && {
      prepareStep: ({ stepNumber, messages }: Wire) =>
        [
          { instructions: `Step ${stepNumber}` },
          { model: large },
          { activeTools: ["add", "pay"], messages: [...messages] },
        ][stepNumber % 3],
    }),
    ...(hasOptions && {
      callOptionsSchema: z.object({ tier: z.string() }),
      prepareCall: ({ options, ...rest }: Wire) =>
        note(
          { ...rest, instructions: `Serve tier ${options.tier}.` },
          "prepareCall",
          countTurns(rest.messages ?? [{}]),
        ),
    }),
    ...(chance(0.3) && { experimental_toolApprovalSecret: "secret", toolOrder: ["pay", "add"] }),
    ...(chance(0.3) && { timeout: { chunkMs: 600_000, toolMs: 600_000 }, include: { requestMessages: true } }),
    ...(chance(0.5) && callbacks("agent")),
    ...(chance(0.3) && { telemetry: { integrations: [callbacks("telemetry")] } }),
  };
  return { agent: new ToolLoopAgent(settings), options: hasOptions ? { tier: "gold" } : undefined, log, note };
}

type Note = <Value>(value: Value, ...fields: unknown[]) => Value;

export function generateCallbacks(owner: string, note: Note): object {
  return {
    onStart: ({ messages }: Wire) => note(undefined, owner, "start", countTurns(messages)),
    onStepStart: ({ stepNumber, messages }: Wire) =>
      note(undefined, owner, "step start", stepNumber, countTurns(messages)),
    // The pause changes the order in which parallel tools start.
    async onToolExecutionStart({ toolCall }: Wire) {
      note(undefined, owner, "tool start", toolCall.toolCallId, toolCall.input);
      if (toolCall.toolName === "add") await new Promise((resolve) => setImmediate(resolve));
    },
    onToolExecutionEnd: ({ toolCall, toolOutput }: Wire) =>
      note(
        undefined,
        owner,
        "tool end",
        toolCall.toolCallId,
        toolCall.input,
        toolOutput.output,
        String(toolOutput.error),
      ),
    onStepEnd: ({ stepNumber, text, toolCalls }: Wire) =>
      note(undefined, owner, "step end", stepNumber, text, toolCalls.length),
    onEnd: ({ text, steps, totalUsage }: Wire) =>
      note(undefined, owner, "end", text, steps.at(-1).text, totalUsage.totalTokens),
  };
}

function generateTools(note: Note, chance: (probability: number) => boolean): Wire {
  const inputSchema = z.object({ n: z.number() });
  const run = <Value>(name: string, result: (n: number) => Value) => ({
    inputSchema,
    execute: ({ n }: { n: number }, { toolCallId, messages }: Wire) =>
      result(note(n, "tool", name, toolCallId, n, countTurns(messages))),
  });
  const search = ({ query }: Wire) => note(["hidden"], "search", query);
  return {
    add: tool({
      ...run("add", (n) => n + 1),
      onInputAvailable: ({ toolCallId, input }) => note(undefined, "input", toolCallId, input),
    }),
    pay: tool(run("pay", (n) => new Receipt(n))),
    guarded: tool({
      ...run("guarded", String),
      needsApproval: ({ n }, { toolCallId }) => note(n % 2 === 0, "needs", toolCallId),
    }),
    fail: tool(run("fail", (n): Promise<string> => Promise.reject(new RangeError(`Cannot do ${n}`)))),
    show: tool({
      ...run("show", (n) => ({ n })),
      toModelOutput: ({ output }) => ({ type: "text", value: `Shown ${output.n}` }),
    }),
    loose: dynamicTool(run("loose", () => undefined) as Wire),
    count: tool({
      inputSchema,
      async *execute({ n }, { toolCallId }) {
        yield note(0, "tool", "count", toolCallId);
        yield n;
      },
    }),
    // Only the result of this function shows whether a call has preliminary results.
    report: tool(run("report", (n) => (n % 3 === 1 ? n : (ReadableStream as Wire).from(n % 5 ? [0, n] : [])))),
    locate: tool({ inputSchema, outputSchema: z.string() }),
    search: toolSearch(chance(0.5) ? { search } : {}),
    hidden: tool({ ...run("hidden", () => "found"), deferLoading: true }),
    code: {
      type: "provider",
      id: "mock.code",
      args: {},
      isProviderExecuted: true,
      supportsDeferredResults: true,
      inputSchema,
    },
  };
}

function generateResponse(
  step: number,
  chance: (probability: number) => boolean,
  pick: <Item>(items: Item[]) => Item,
): Wire[] {
  const names = [
    "add",
    "add",
    "pay",
    "pay",
    "guarded",
    "fail",
    "show",
    "loose",
    "count",
    "report",
    "report",
    "locate",
    "hidden",
    "missing",
  ];
  const calls = Array.from({ length: pick([1, 1, 2, 3]) }, (_, index) => {
    const [id, n] = [`c${step}${index}`, step * 10 + index + pick([0, 3, 4])];
    if (chance(0.1)) return call(id, "add", "{not json");
    return chance(0.15) ? call(id, "search", { query: `hidden ${id}` }) : call(id, pick(names), { n });
  });
  const code = { toolCallId: `p${step}`, toolName: "code" };
  return [
    ...(chance(0.3)
      ? [{ type: "reasoning", text: "Let me think.", providerMetadata: { mock: { signature: "s" } } }]
      : []),
    ...(chance(0.2)
      ? [
          call(code.toolCallId, "code", { n: 1 }, { providerExecuted: true }),
          { type: "tool-result", ...code, result: 2 },
        ]
      : []),
    say(`Working on step ${step}.`),
    ...(chance(0.15) ? [{ type: "source", sourceType: "url", id: `s${step}`, url: "https://example.com/" }] : []),
    ...(chance(0.15) ? [{ type: "file", mediaType: "image/png", data: { type: "data", data: "iVBORw0KGgo=" } }] : []),
    ...calls,
  ];
}

function overloadedError(): Error {
  const details = { url: "http://mock.invalid", requestBodyValues: {}, responseHeaders: { "retry-after-ms": "0" } };
  return new APICallError({ message: "Overloaded", statusCode: 503, ...details });
}

/** A thread joins consecutive tool messages, as the SDK does before it sends them. */
function countTurns(messages: readonly Wire[]): number {
  return messages.filter(({ role }) => role !== "tool").length;
}
