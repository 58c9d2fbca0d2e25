/** A backend that has only the server's URL and a tenant's token. Each call and chat request gets a new instance. */

import { connect, connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { context, type Deployment, owner, region, token } from "../deployment.ts";
import { threadId } from "../stock-clients.ts";
import type { Driver } from "./driver.ts";
import { callGraph, clusterCall } from "./invoke.ts";
import { openChat, useChat } from "./use-chat.ts";

export const urlClient: Driver = {
  cannot: { ...clusterCall.cannot, hosted: "only LangGraph.js can encode its input, so its RemoteGraph is the client" },
  connect(deployment, user) {
    const invoke = async (input: never, config: object) =>
      await (await connectGraph(nameOf(deployment), serverOf(deployment))).invoke(input, config);
    return {
      ...callGraph(deployment, () => ({ invoke }), { threadId, user }, ""),
      cancel: clusterCall.connect(deployment, user).cancel,
    };
  },
};

export const urlChat: Driver = {
  cannot: useChat.cannot,
  connect: (deployment, user) =>
    openChat(async (url, init) => {
      const agent = await connect(nameOf(deployment), serverOf(deployment));
      const authorize = () => (user === owner ? { user, context } : { user, staff: true });
      return await chatHandler(agent, { authorize })(new Request(url, init));
    }),
};

function nameOf({ replica }: Deployment): string {
  return replica.graph.name;
}

function serverOf({ balancer }: Deployment) {
  return { url: `http://${balancer.address}`, token, region };
}
