/** The AI SDK's chat client against `chatHandler`. */
import { isToolUIPart } from "ai";
import { until } from "../../../support/wait.ts";
import { api, TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";
import { post } from "../../langgraph-api/test-cluster.ts";
import { threadId } from "../stock-clients.ts";
import type { Client, Driver, Shown } from "./driver.ts";

export const useChat: Driver = {
  cannot: {
    hosted: "chatHandler needs a channel of AI SDK messages",
    webhook: "authorize has no such option",
    retry: "regenerate() submits new work",
  },
  connect: (deployment, user) => openChat(deployment.fetchAs(user)),
};

export function openChat(fetchAsUser: typeof fetch): Client {
  let requests = 0;
  const send: typeof fetch = (url, init) => {
    requests++;
    return fetchAsUser(url, init);
  };
  const load = () => TestChat.load(send, { reconnects: true });
  let chat: TestChat | undefined;
  return {
    async submit() {
      chat = await load();
      await chat.sendMessage({ text: "Refund me." });
      return read(chat);
    },
    async approve(ids) {
      const page = chat ?? (await load());
      chat = page;
      const before = requests;
      for (const id of ids) await page.addToolApprovalResponse({ id, approved: true });
      const hasEnded = () => requests > before && (page.status === "ready" || page.status === "error");
      await until(hasEnded, { what: () => `the answer after ${JSON.stringify(page.lastMessage)}` });
      return read(page);
    },
    cancel: () => send(`${api}/${threadId}/stop`, post({})),
  };
}

function read({ error, lastMessage }: TestChat): Shown {
  if (error) throw error;
  const parts = lastMessage?.role === "assistant" ? lastMessage.parts : [];
  return {
    text: parts.map((part) => (part.type === "text" ? part.text : "")).join(""),
    interruptIds: parts
      .filter(isToolUIPart)
      .flatMap((part) => (part.state === "approval-requested" ? part.approval.id : [])),
  };
}
