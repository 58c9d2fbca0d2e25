/** Defines and validates the tools that a model can call. */
import type { JSONSchema7, LanguageModelV4FunctionTool, LanguageModelV4ProviderTool } from "@ai-sdk/provider";
import type { ChildRunContext } from "../../../engine/graph/nodes/child-runs.ts";
import type {
  LogContext,
  PatchContext,
  ProgressContext,
  UsageContext,
} from "../../../engine/graph/nodes/function-types.ts";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import {
  isStandardSchema,
  type JsonSchema,
  jsonSchemaOf,
  parseWithSchema,
  type StandardSchema,
} from "../../../engine/graph/standard-schema.ts";
import { checkSharedLimit, type SharedModelLimit } from "../../../engine/policy/rate-limit/limit-policy.ts";
import { checkRetry, type RetryPolicy } from "../../../engine/policy/retry.ts";
import { readTimeout } from "../../../engine/policy/timeout.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkCount, checkOneOf } from "../../../run/request/field-validators.ts";
import { convertSchemaWithSdk, needsSdkConversion } from "../load-ai-sdk-utilities.ts";
import type { AgentMessage } from "../messages.ts";
import type { ToolState } from "./tool-state.ts";

/** What every caller of a tool provides, including a test that calls `execute` directly. See {@link ToolRunContext}. */
export interface ToolContext
  extends Pick<
    NodeContext,
    | "runId"
    | "threadId"
    | "correlationId"
    | "user"
    | "tenant"
    | "idempotencyUuid"
    | "interrupt"
    | "stream"
    | "heartbeat"
    | "task"
    | "config"
    | "context"
    | "deadlineMs"
    | "residency"
    | "checkRegion"
    | "ports"
  > {
  readonly toolCallId: string;
  /** The stored conversation, which ends with the response that made this call. */
  readonly messages?: readonly AgentMessage[];
  /** Aborts when the run attempt stops or the tool times out. Pass it to any request that you make. */
  readonly signal: AbortSignal;
  /**
   * A key that is identical for every execution of this call, on any worker. A call that was in flight during a crash
   * runs again, so pass the key to external services to deduplicate side effects.
   */
  readonly idempotencyKey: string;
  /** See {@link NodeContext.invoke}. The usage of a nested agent counts toward this run's budget. */
  readonly invoke: NodeContext["invoke"];
}

/** The context that an agent passes to a tool's `execute` and `approval` functions. */
export interface ToolRunContext extends ToolContext, Pick<NodeContext, "sleep" | "waitForSignal" | "store"> {
  /** Values that the agent's tools share. Unlike variables, they survive a crash. */
  readonly state: ToolState;
}

/** What `tool()` passes to `execute`. Annotate the parameter with it to give the run's `context` a type. */
export type AgentToolContext<Context = ToolContext["context"]> = ToolRunContext &
  ChildRunContext & {
    readonly context: Context;
    /** `idempotencyKey` as a UUID, which fits any header and hides the thread ID. */
    readonly idempotencyUuid: string;
  };

/** Whether a call needs human approval. A function's decision is stored and reused if the call runs again. */
export type Approval<Input = unknown, Context = ToolContext> =
  | boolean
  | ((input: Input, context: Context) => boolean | Promise<boolean>);

/** The timeout, retry, rate limit and residency settings of a tool. */
export interface ToolPolicies {
  /**
   * With `staff`, end users of a chat or the LangGraph API cannot answer the tool's approval requests, and `approval`
   * defaults to true. Default: `user`, which lets any user of the thread answer.
   */
  readonly approver?: "user" | "staff";
  /** How long a request for approval stays open, in milliseconds. The call is then denied. Default: no limit. */
  readonly approvalTimeoutMs?: number;
  /** The timeout per attempt in milliseconds. A timeout is reported to the model as a tool error. */
  readonly timeoutMs?: number;
  /** Retries the tool before reporting an error to the model. There are no retries by default. */
  readonly retryPolicy?: RetryPolicy | readonly RetryPolicy[];
  /** Limits calls per minute across all processes that share the store. Each attempt counts as a call. */
  readonly sharedLimit?: SharedModelLimit;
  /**
   * The region of the service that the tool calls. A run whose residency rule excludes it fails with
   * `ResidencyViolation` before the call. If omitted, the tool is assumed to keep its data inside the worker.
   */
  readonly region?: string;
}

/** Options for `tool`. */
export interface ToolOptions<Input, Context = ToolRunContext> extends ToolPolicies {
  /** The name that the model sees: up to 64 letters, digits, `_` and `-`. */
  readonly name: string;
  /** Explains to the model what the tool does and when to call it. */
  readonly description: string;
  /** Validates the model's arguments. `execute` receives the parsed value. */
  readonly input: StandardSchema<unknown, Input>;
  /** The input schema as JSON Schema draft-07. Required if the schema library cannot generate it. */
  readonly jsonSchema?: JsonSchema;
  /**
   * Interrupts the run with `{ type: "approval", tool, input, toolCallId }` before the call. Resume with true, false or
   * `{ approved, reason?, input? }`. Other calls from the same response still run. Default false.
   */
  readonly approval?: Approval<Input, Context>;
  /**
   * Runs the tool. A string result goes to the model as text, and any other result as JSON. Thrown errors also go to
   * the model, which may try again. After `context.interrupt()`, resuming runs the function again from the start.
   */
  readonly execute: (input: Input, context: Context) => unknown;
}

export type ToolDefinition = LanguageModelV4FunctionTool | LanguageModelV4ProviderTool;

/** A tool that agents can call. Create one with {@link tool} or `mcpTools`. */
export interface Tool extends ToolPolicies {
  readonly name: string;
  readonly description: string;
  readonly jsonSchema: JsonSchema;
  /** Builds the definition for each model call. It takes precedence over `description` and `jsonSchema`. */
  readonly define?: (context: NodeContext) => Promise<ToolDefinition>;
  readonly approval?: Approval<never>;
  /** @internal The graph of the agent that this tool calls. */
  readonly agent?: { readonly plan: object };
  /** @internal Set if that agent runs in the background. It turns the agent's output into what the model receives. */
  readonly backgroundReport?: (output: unknown, task: string) => unknown;
  /** @internal Set if the provider may deliver this tool's result in a later response. */
  readonly defersResults?: true;
  /**
   * Parses input for `execute`, possibly asynchronously. Throws `InvalidArgument` with the path of an invalid value.
   */
  readonly read: (input: unknown) => unknown;
  readonly execute: (input: never, context: ToolContext) => unknown;
}

export const policyNames: OptionNames<ToolPolicies & Pick<Tool, "approval">> = {
  approval: true,
  approver: true,
  approvalTimeoutMs: true,
  timeoutMs: true,
  retryPolicy: true,
  sharedLimit: true,
  region: true,
};
const names: OptionNames<ToolOptions<unknown>> = {
  ...policyNames,
  name: true,
  description: true,
  input: true,
  jsonSchema: true,
  execute: true,
};
/** Maps AI SDK and LangChain option names to ours, for hints in error messages. */
export const toolOptionHints: Readonly<Record<string, string>> = {
  needsApproval: "approval",
  inputSchema: "input",
  parameters: "input",
  schema: "input",
  func: "execute",
  timeout: "timeoutMs",
};

const namePattern = /^[A-Za-z0-9_-]{1,64}$/;

/**
 * Defines a tool that an agent's model can call.
 *
 * @throws `InvalidArgument` if an option is invalid or unknown.
 * @example
 * ```ts
 * const weather = tool({
 *   name: "weather",
 *   description: "Returns the forecast for a city.",
 *   input: z.object({ city: z.string() }),
 *   execute: ({ city }, { signal }) => fetchForecast(city, signal),
 * });
 * ```
 */
export function tool<Input, Context = ToolContext["context"]>(
  options: ToolOptions<Input, AgentToolContext<Context> & ProgressContext & PatchContext & LogContext & UsageContext>,
): Tool {
  const { name, description, input, execute } = options;
  checkToolName(name, "name");
  const field = (option: string) => `tool "${name}": ${option}`;
  checkNames(field(""), options, names, toolOptionHints);
  if (typeof description !== "string" || description === "")
    throw invalid(field("description"), "must be a non-empty string");
  if (!isStandardSchema(input)) throw invalid(field("input"), "must be a Standard Schema, such as z.object({ … })");
  if (typeof execute !== "function") throw invalid(field("execute"), "must be a function");
  const isDeferred = options.jsonSchema === undefined && needsSdkConversion(input);
  const define = async (): Promise<ToolDefinition> => {
    return { type: "function", name, description, inputSchema: (await convertSchemaWithSdk(input)) as JSONSchema7 };
  };
  const jsonSchema = isDeferred ? { type: "object" } : (options.jsonSchema ?? jsonSchemaOf(input, field("jsonSchema")));
  if (typeof jsonSchema !== "object") throw invalid(field("jsonSchema"), "must be an object");
  return {
    name,
    description,
    jsonSchema,
    ...(isDeferred && { define }),
    read: (value) => parseWithSchema(input, value, "input"),
    execute: execute as (input: Input, context: ToolContext) => unknown,
    ...readPolicies(options, field),
  };
}

type Policies = ToolPolicies & Pick<Tool, "approval">;

/** Validates the options that local and MCP tools share. Throws `InvalidArgument`. */
export function readPolicies(
  options: ToolPolicies & { approval?: unknown },
  field: (option: string) => string,
): Policies {
  checkOneOf(field("approver"), options.approver, ["user", "staff"]);
  const {
    approver,
    approval = approver !== undefined,
    approvalTimeoutMs,
    timeoutMs,
    retryPolicy,
    sharedLimit,
    region,
  } = options;
  if (approvalTimeoutMs !== undefined)
    checkCount(field("approvalTimeoutMs"), approvalTimeoutMs, 1, Number.MAX_SAFE_INTEGER);
  if (approval !== undefined && typeof approval !== "boolean" && typeof approval !== "function") {
    throw invalid(field("approval"), "must be true, false or a function");
  }
  if (timeoutMs !== undefined) readTimeout(field("timeoutMs"), timeoutMs);
  for (const policy of toRetryPolicies(retryPolicy)) checkRetry(field("retryPolicy"), policy);
  checkSharedLimit(sharedLimit, field("sharedLimit"));
  checkRegionName(region, field("region"));
  return {
    ...(approver === undefined ? {} : { approver }),
    ...(approvalTimeoutMs === undefined ? {} : { approvalTimeoutMs }),
    ...(approval === undefined || approval === false ? {} : { approval: approval as Approval<never> }),
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
    ...(retryPolicy === undefined ? {} : { retryPolicy }),
    ...(sharedLimit === undefined ? {} : { sharedLimit }),
    ...(region === undefined ? {} : { region }),
  };
}

export function checkRegionName(region: unknown, field: string): void {
  if (region === undefined || (typeof region === "string" && region !== "")) return;
  throw invalid(field, "must be a region's name, such as eu-west-1");
}

export function toRetryPolicies(policy: ToolPolicies["retryPolicy"]): readonly RetryPolicy[] {
  if (policy === undefined) return [];
  return Array.isArray(policy) ? policy : [policy as RetryPolicy];
}

export function checkToolName(name: unknown, field: string): asserts name is string {
  if (typeof name === "string" && namePattern.test(name)) return;
  throw invalid(field, "must be 1 to 64 letters, digits, _ or -, which is what models accept");
}

export function unknownToolError(name: string, known: Iterable<string>): AgentmaticError {
  const names = [...known];
  const hint = names.length === 0 ? "no tools are available" : `available tools: ${names.join(", ")}`;
  return new AgentmaticError("NotFound", `there is no tool named "${name}"; ${hint}`);
}
