/** Sends a message with every client, from each kind of sender to each server, and prints how each attempt ended. */
import assert from "node:assert/strict";
import process from "node:process";
import { Annotation, configureOutbound, START, StateGraph } from "../../../../src/mod.ts";
import { findRefusal } from "../../../../src/run/residency/outbound/check-request.ts";

export type Sender = "eu-run" | "other-run" | "background";
export type Attempt = readonly [sender: Sender, server: string, url: string];

const [clientsUrl, attemptsJson] = process.argv.slice(2) as [string, string];
// As in a worker, the guard is installed before the application's modules load.
configureOutbound();
const { clients, invokeBedrock } = (await import(clientsUrl)) as {
  invokeBedrock(url: string, modelId: string, text: string): Promise<unknown>;
  clients: Record<string, (url: string, text: string) => Promise<unknown>>;
};

function send(sender: Sender, work: () => Promise<unknown>): Promise<unknown> {
  if (sender === "background") return work();
  return new StateGraph({ unused: Annotation() })
    .addNode("work", () => work().then(() => ({})))
    .addEdge(START, "work")
    .compile({ name: "g" })
    .invoke({}, sender === "eu-run" ? { residency: "eu" } : {});
}

// The server is in the EU, but the profile is not.
const [, , euUrl] = (JSON.parse(attemptsJson) as Attempt[]).find(([, server]) => server === "eu")!;
const invokeGlobally = () => invokeBedrock(euUrl, "global.amazon.nova-pro-v1:0", "from-a-global-profile-to-eu");
// This comes first, because a pinned process must not depend on checks that only a run with a rule installs.
if (process.env.AGENTMATIC_OUTBOUND_GUARD === "pinned")
  await assert.rejects(send("other-run", invokeGlobally), { code: "ResidencyViolation" });

const outcomes: Record<string, string> = {};
for (const [name, client] of Object.entries(clients)) {
  for (const [sender, server, url] of JSON.parse(attemptsJson) as Attempt[]) {
    const text = `from-${sender}-by-${name}-to-${server}`;
    outcomes[text] = await send(sender, async () => await client(url, text)).then(
      () => "sent",
      // undici's WebSocket hides why it failed, as the standard requires.
      (error) => (findRefusal(error) || name === "undici-websocket" ? "refused" : `failed: ${error.message}`),
    );
  }
}
await assert.rejects(send("eu-run", invokeGlobally), { code: "ResidencyViolation" });
console.log(`outcomes ${JSON.stringify(outcomes)}`);
process.exit(0);
