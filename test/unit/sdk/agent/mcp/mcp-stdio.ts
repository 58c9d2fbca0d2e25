/** An MCP server on stdio that tests start as a child process. */
import { StdioServerTransport } from "@modelcontextprotocol/sdk/server/stdio.js";
import { anyObject, createMcpServer, text } from "./mcp-server.ts";

const server = createMcpServer({
  tools: [
    { name: "pid", description: "Returns the process ID", inputSchema: anyObject },
    { name: "die", description: "Ends the process", inputSchema: anyObject },
  ],
  onCall: ({ name }) => {
    if (name === "die") process.kill(process.pid, "SIGKILL");
    return text(String(process.pid));
  },
});
await server.connect(new StdioServerTransport());
