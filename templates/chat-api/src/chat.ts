import { env } from "node:process";
import { chatHandler } from "agentmatic/ai-sdk";
import { app } from "./app.ts";
import { visitorOf, withVisitors } from "./visitor.ts";

/** The API that the page calls. It speaks the protocol of the AI SDK's `useChat`. */
export const chat = withVisitors(
  chatHandler(app.graphs.support, {
    authorize({ request, chatId }) {
      // Replace this with your session's user before you expose the page: anyone can chat and approve a refund.
      const user = visitorOf(request);
      return { threadId: `${user}/${chatId}`, user };
    },
    reauthorize: true,
    // The page gets what each tool returned, and not what the model was shown of it.
    toolOutput: "result",
    // Another site can point its own domain at 127.0.0.1. Behind a proxy, set APP_HOST to accept other names.
    ...(!env.APP_HOST && { hosts: "loopback" }),
  }),
);
