/**
 * Exposes the tools of a Model Context Protocol (MCP) server as agent tools.
 * See https://modelcontextprotocol.io/specification/2025-11-25/server/tools.
 */

import { isThenable, type JsonSchema } from "../../../engine/graph/standard-schema.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkOneOf, isObject } from "../../../run/request/field-validators.ts";
import { inDeclaredRegion } from "../../../run/residency/ambient-run.ts";
import { findClientRegion, isTransferClient } from "../../../run/residency/outbound/client-endpoint.ts";
import type { WithdrawableTool } from "../model-turn/offer-tools.ts";
import { closeWithRunTools } from "../tools/run-tools.ts";
import { isSessionLostError } from "../tools/session-lost-error.ts";
import {
  policyNames,
  readPolicies,
  type Tool,
  type ToolContext,
  type ToolPolicies,
  toolOptionHints,
} from "../tools/tool.ts";
import { McpConnection } from "./mcp-connection.ts";
import { convertMcpResult } from "./mcp-result.ts";
import { TaskOnlyDetector, warnAboutTaskOnlyTool } from "./task-only-tools.ts";

/** A tool definition from the server's `tools/list` response. */
export interface McpTool {
  readonly name: string;
  readonly title?: string | undefined;
  readonly description?: string | undefined;
  readonly inputSchema: object;
  /** Hints supplied by the server. Rely on them only if you trust the server. */
  readonly annotations?:
    | {
        readonly title?: string | undefined;
        readonly readOnlyHint?: boolean | undefined;
        readonly destructiveHint?: boolean | undefined;
        readonly idempotentHint?: boolean | undefined;
        readonly openWorldHint?: boolean | undefined;
      }
    | undefined;
  readonly execution?: { readonly taskSupport?: string | undefined } | undefined;
}

export interface McpRequestOptions {
  readonly signal?: AbortSignal;
  readonly timeout?: number;
  readonly onprogress?: () => void;
}

export interface McpCall {
  name: string;
  arguments?: Record<string, unknown>;
  _meta?: Record<string, unknown>;
}

/**
 * The client methods that `mcpTools` uses. The `Client` classes of `@modelcontextprotocol/client` and
 * `@modelcontextprotocol/sdk` both match; the latter takes request options as its third argument.
 */
export interface McpClient {
  listTools(
    params?: { cursor?: string },
    options?: McpRequestOptions,
  ): Promise<{ readonly tools: readonly McpTool[]; readonly nextCursor?: string | undefined }>;
  callTool(params: McpCall, optionsOrSchema?: unknown, options?: unknown): Promise<unknown>;
  /** Called on a client that has been replaced after losing its session, or whose run no longer needs it. */
  close?(): unknown;
}

/** Options for `mcpTools`. */
export interface McpToolsOptions extends ToolPolicies {
  /** The timeout per attempt in milliseconds. On expiry the request is cancelled on the server. Default 60,000. */
  readonly timeoutMs?: number;
  /**
   * The region that hosts the server. Default: the region of its host in `AGENTMATIC_HOST_REGIONS`. Without either, a
   * run with a residency rule fails with `ResidencyViolation` before calling the tool.
   */
  readonly region?: string;
  /** A prefix such as `github_` that keeps tool names unique across servers. */
  readonly prefix?: string;
  /** Selects tools by their unprefixed names or with a predicate. Defaults to all tools. */
  readonly filter?: readonly string[] | ((tool: McpTool) => boolean);
  /** See `ToolOptions.approval`. The function also receives the MCP tool definition, including its `annotations`. */
  readonly approval?: boolean | ((input: unknown, context: ToolContext, tool: McpTool) => boolean | Promise<boolean>);
  /**
   * What a tool call does if the session is lost and cannot be replaced: `fail` fails the run, and `report` returns the
   * error to the model. Default: `fail`.
   */
  readonly onSessionLost?: "fail" | "report";
  /** Aborts the requests that list the tools. */
  readonly signal?: AbortSignal;
}

/** The `_meta` key that carries a tool call's idempotency key. */
const idempotencyKeyName = "agentmatic/idempotencyKey";

const names: OptionNames<McpToolsOptions> = {
  ...policyNames,
  prefix: true,
  filter: true,
  onSessionLost: true,
  signal: true,
};
const maxPages = 100;
const maxListedTools = 100_000;
const maxTools = 1_000;
const maxNameChars = 64;
const defaultTimeoutMs = 60_000;
/** The largest timer delay. It effectively disables the client's timeout so that the tool's timeout applies. */
const maxRequestMs = 2 ** 31 - 1;

/** See the public function in lazy-mcp-tools.ts. */
export async function mcpTools(
  source: McpClient | (() => McpClient | Promise<McpClient>),
  options: McpToolsOptions = {},
): Promise<readonly Tool[]> {
  const { prefix = "", filter, approval, signal, timeoutMs = defaultTimeoutMs } = options;
  if (typeof prefix !== "string" || !/^[A-Za-z0-9_-]{0,32}$/.test(prefix)) {
    throw invalid("prefix", "must be at most 32 letters, digits, _ or -, which is what models accept");
  }
  if (filter !== undefined && typeof filter !== "function" && !Array.isArray(filter)) {
    throw invalid("filter", "must be a list of names or a function");
  }
  checkNames("", options, names, toolOptionHints);
  checkOneOf("onSessionLost", options.onSessionLost, ["fail", "report"]);
  const policies = readPolicies({ ...options, timeoutMs }, (of) => of);
  const connect = async () => checkClient(typeof source === "function" ? await source() : source);
  const client = await connect();
  const connection = new McpConnection(client, typeof source === "function" ? connect : undefined);
  if (typeof source === "function") closeWithRunTools(() => connection.close());
  const named = new Map<string, McpTool>();
  for (const mcpTool of filterTools(await listAllTools(client, signal), filter)) {
    const name = sanitizeToolName(prefix, mcpTool.name);
    const other = named.get(name);
    if (other) {
      const hint = "exclude one with filter, or load it in a separate mcpTools() call with a different prefix";
      throw invalid("tools", `"${other.name}" and "${mcpTool.name}" would both be "${name}"; ${hint}`);
    }
    named.set(name, mcpTool);
  }
  const needsApproval = typeof approval === "function" ? approval : undefined;
  const toTool = (name: string, mcpTool: McpTool, detector: TaskOnlyDetector): WithdrawableTool => ({
    ...(!isTransferClient(client) && { region: findClientRegion(client) ?? "" }),
    ...policies,
    ...(needsApproval
      ? { approval: (input: unknown, context: ToolContext) => needsApproval(input, context, mcpTool) }
      : {}),
    name,
    description: mcpTool.description || mcpTool.title || mcpTool.annotations?.title || mcpTool.name,
    jsonSchema: mcpTool.inputSchema as JsonSchema,
    read: readInput,
    isWithdrawn: () => detector.isTaskOnly,
    execute: async (input: Record<string, unknown>, context: ToolContext) =>
      convertMcpResult(
        mcpTool.name,
        await connection
          .request((current) =>
            inDeclaredRegion(options.region, () => detector.watch(callMcpTool(current, mcpTool.name, input, context))),
          )
          .catch((thrown) => {
            throw options.onSessionLost === "report" && isSessionLostError(thrown) ? thrown.cause : thrown;
          }),
      ),
  });
  return [...named].map(([name, mcpTool]) => toTool(name, mcpTool, new TaskOnlyDetector(mcpTool.name)));
}

function checkClient(client: McpClient): McpClient {
  if (typeof client?.listTools !== "function" || typeof client.callTool !== "function") {
    throw invalid(
      "client",
      "must be a connected client from @modelcontextprotocol/client or @modelcontextprotocol/sdk",
    );
  }
  return client;
}

async function listAllTools(client: McpClient, signal: AbortSignal | undefined): Promise<readonly McpTool[]> {
  const tools: McpTool[] = [];
  const seen = new Set<string>();
  let cursor: string | undefined;
  for (let page = 0; page < maxPages; page++) {
    const answer = await client.listTools(cursor === undefined ? {} : { cursor }, signal ? { signal } : {});
    if (!Array.isArray(answer?.tools))
      throw new AgentmaticError("Unavailable", "The MCP server's tools/list response has no tools array");
    for (const mcpTool of answer.tools as readonly McpTool[]) tools.push(validateTool(mcpTool));
    if (tools.length > maxListedTools) break;
    cursor = answer.nextCursor ?? undefined;
    if (cursor === undefined) return tools;
    if (seen.has(cursor)) throw listingLimitError(`page ${page + 1} repeats an earlier cursor`, "repeated-cursor");
    seen.add(cursor);
  }
  throw listingLimitError(`over ${maxListedTools} tools or ${maxPages} pages`, "listing-too-long");
}

function listingLimitError(why: string, reason: string): AgentmaticError {
  return new AgentmaticError("ResourceExhausted", `Stopped listing the MCP server's tools: ${why}`, {
    details: { reason },
  });
}

function validateTool(mcpTool: McpTool): McpTool {
  if (typeof mcpTool?.name === "string" && mcpTool.name !== "" && isObject(mcpTool.inputSchema)) return mcpTool;
  throw new AgentmaticError("Unavailable", "The MCP server listed a tool without a name or an inputSchema");
}

function filterTools(tools: readonly McpTool[], filter: McpToolsOptions["filter"]): readonly McpTool[] {
  const names = new Set(tools.map(({ name }) => name));
  const list = typeof filter === "function" ? [] : (filter ?? []);
  list.forEach((name, index) => {
    if (names.has(name)) return;
    throw invalid(
      `filter[${index}]`,
      `the server has no tool named "${name}"; available tools: ${[...names].join(", ")}`,
    );
  });
  const wanted = new Set(list);
  const all = tools.filter((mcpTool) => {
    if (typeof filter !== "function") return filter === undefined || wanted.has(mcpTool.name);
    const answer: unknown = filter(mcpTool);
    if (!isThenable(answer)) return Boolean(answer);
    answer.then(undefined, () => undefined);
    throw invalid("filter", "must be synchronous, but returned a promise");
  });
  if (all.length > maxTools)
    throw listingLimitError(`over ${maxTools} tools; select fewer with filter`, "listing-too-long");
  return all.filter(({ name, execution }) => {
    if (execution?.taskSupport !== "required") return true;
    const text = `filter: tool "${name}" only works as an MCP task, which is not supported; remove it from the list`;
    if (wanted.has(name)) throw new AgentmaticError("Unsupported", text, { details: { field: "filter" } });
    warnAboutTaskOnlyTool(name);
    return false;
  });
}

/** MCP allows longer names and more characters than model providers accept. */
function sanitizeToolName(prefix: string, name: string): string {
  return (prefix + name.replaceAll(/[^A-Za-z0-9_-]/g, "_")).slice(0, maxNameChars);
}

function readInput(input: unknown): unknown {
  if (isObject(input)) return input;
  throw invalid("input", "must be an object");
}

function callMcpTool(
  client: McpClient,
  name: string,
  input: Record<string, unknown>,
  { signal, idempotencyKey, heartbeat }: ToolContext,
): Promise<unknown> {
  const params: McpCall = { name, arguments: input, _meta: { [idempotencyKeyName]: idempotencyKey } };
  const options: McpRequestOptions = { signal, timeout: maxRequestMs, onprogress: () => heartbeat() };
  return optionsComeSecond(client) ? client.callTool(params, options) : client.callTool(params, undefined, options);
}

/** Detects version 2 of the client, whose `callTool` has no result schema parameter. */
function optionsComeSecond(client: McpClient): boolean {
  return "getProtocolEra" in client || client.callTool.length === 2;
}
