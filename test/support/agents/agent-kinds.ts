/**
 * Runs one suite over the builder's agents and over `durable`, so that neither lacks a protection of the other unnoticed.
 *
 * Whole files that are for the builder alone:
 * - `staff-requests`, `staff-reminders` and the staff tests of `lost-backend`: `durable()` refuses `approver` by name.
 * - `http-provider`: it tests options of the builder, such as `rateLimit` and `circuitBreaker`. `provider-faults` has its faults.
 */
import type { LanguageModelV4 } from "@ai-sdk/provider";
import { jsonSchema, ToolLoopAgent, type ToolSet, tool } from "ai";
import { beforeEach } from "vitest";
import { createReactAgent, type ReactAgentOptions, type Tool } from "../../../src/mod.ts";
import { durable, toolContext } from "../../../src/sdk/ai-sdk/mod.ts";

export const agentKinds = ["builder", "durable"] as const;

export type AgentKind = (typeof agentKinds)[number];

export interface AgentSpec extends Pick<ReactAgentOptions, "checkpointer" | "ports" | "memoryScope" | "maxRetries"> {
  readonly llm: LanguageModelV4;
  readonly tools?: object;
}

/** Both graphs take and return `messages`. The tools may be the AI SDK's or our own. */
export function createAgentGraph(kind: AgentKind, spec: AgentSpec): ReturnType<typeof createReactAgent> {
  if (kind === "builder") return createReactAgent({ name: "chat", ...spec } as ReactAgentOptions);
  const { llm, tools = {}, maxRetries = 2, ...options } = spec;
  const settings = { model: llm, tools: toSdkTools(tools), maxRetries };
  return durable(new ToolLoopAgent(settings), { name: "chat", ...options }).graph as never;
}

function toSdkTools(tools: object): ToolSet {
  const convert = ({ jsonSchema: schema, approval, execute }: Tool) =>
    tool({
      inputSchema: jsonSchema(schema as never),
      needsApproval: approval === true,
      execute: async (input: unknown, options) => await execute(input as never, toolContext(options) as never),
    });
  return Object.fromEntries(
    Object.entries(tools).map(([key, each]) => (each.name ? [each.name, convert(each)] : [key, each])),
  );
}

export const commitsLate =
  "the SDK's step ends only with its tools, so a page has none of its calls while one of them waits";

/** Skips for `durable` the tests whose names start with a key. Each value says why it behaves differently. */
export function declareDeviations(kind: AgentKind, reasons: Readonly<Record<string, string>>): void {
  beforeEach(({ task, skip }) => {
    const [, reason] = Object.entries(reasons).find(([name]) => task.name.startsWith(name)) ?? [];
    if (kind === "durable" && reason) skip(reason);
  });
}
