/** The public `mcpTools`, which keeps the MCP code out of the bundles of applications until they call it. */
import type { Tool } from "../tools/tool.ts";
import type { McpClient, McpToolsOptions } from "./mcp-tools.ts";

/**
 * Loads the tools of a connected MCP client. Input schemas go to the model unchanged, and the server validates the
 * input. Error results and connection failures during a tool call are reported to the model.
 *
 * Pass a function that returns a newly connected client to reconnect after a server restart. With a plain client, a
 * lost session fails the run, unless `onSessionLost` is `report`.
 *
 * The list is a snapshot. To get a current one for each run, call this in the function that you pass to `.tools()`. A client that your
 * function has connected is then closed when the run ends or pauses.
 *
 * @throws `InvalidArgument` if an option is invalid or two tool names collide.
 * @throws `Unsupported` if `filter` names a tool that only works as an MCP task. Other such tools are left out with a warning.
 * @throws `ResourceExhausted` if more than 1,000 tools pass the filter, or the list exceeds 100 pages.
 * @example
 * ```ts
 * const tools = await mcpTools(client, { prefix: "github_", filter: ["search_issues"] });
 * const agent = Agent.builder("triage").llm(model).tools(tools).build();
 * const app = createApp({ graphs: { agent } });
 * ```
 */
export async function mcpTools(
  source: McpClient | (() => McpClient | Promise<McpClient>),
  options: McpToolsOptions = {},
): Promise<readonly Tool[]> {
  return await (await import("./mcp-tools.ts")).mcpTools(source, options);
}
