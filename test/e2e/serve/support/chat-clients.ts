/** Puts the two `useStream` hooks and the AG-UI adapter behind one interface. */
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { build } from "rolldown";
import { bind } from "../../../../adapters/host/network/bind.ts";
import type { Page } from "../../../support/browser.ts";
import { requirePackages } from "../../../support/tools.ts";

/** What the user sees. */
export interface ChatView {
  readonly messages: readonly string[];
  readonly isLoading: boolean;
  readonly question?: string;
  readonly error?: string | undefined;
}

export interface Chat {
  send(text: string): Promise<void>;
  view(): Promise<ChatView>;
}

interface AgUiAgent {
  readonly messages: readonly { role: string; content: string }[];
  readonly isRunning: boolean;
  addMessage(message: object): void;
  runAgent(parameters: object, subscriber: { onRunErrorEvent(call: { event: Error }): void }): Promise<unknown>;
}

const messageTypes: Readonly<Record<string, string>> = { user: "human", assistant: "ai" };

/** Serves the chat page from its own origin, as a front end's development server would, and returns its URL. */
export async function serveChatPage(
  input: string = join(requirePackages("langgraph-clients"), "..", "chat-page.js"),
): Promise<string> {
  const { output } = await build({ input, write: false, logLevel: "silent", output: { codeSplitting: false } });
  const server = createServer(({ url }, response) => {
    if (url === "/chat.js") response.setHeader("content-type", "text/javascript").end(output[0].code);
    else
      response.setHeader("content-type", "text/html").end('<div></div><script type="module" src="/chat.js"></script>');
  }).unref();
  const { port } = await bind(server, { host: "127.0.0.1", port: 0 });
  return `http://127.0.0.1:${port}/`;
}

export function browserChat(page: Page): Chat {
  return {
    async send(text) {
      await page.fill("input", text);
      await page.click("button");
    },
    view: async () => JSON.parse(await page.innerText("pre")),
  };
}

export function agUiChat(deploymentUrl: string, graphId = "chat"): Chat {
  const { LangGraphAgent } = createRequire(requirePackages("langgraph-clients"))("@ag-ui/langgraph");
  const agent: AgUiAgent = new LangGraphAgent({ deploymentUrl, graphId, langsmithApiKey: "key-of-ada" });
  let error: string | undefined;
  const fail = ({ message }: Error) => {
    error = message;
  };
  return {
    async send(content) {
      agent.addMessage({ id: randomUUID(), role: "user", content });
      agent.runAgent({}, { onRunErrorEvent: ({ event }) => fail(event) }).catch(fail);
    },
    view: async () => ({
      messages: agent.messages.map(({ role, content }) => `${messageTypes[role] ?? role}: ${content}`),
      isLoading: agent.isRunning,
      error,
    }),
  };
}
