/** `useStream` v2 when its commands and its two event connections overtake each other. */
import { expect, it, onTestFinished } from "vitest";
import { interrupt, MessagesAnnotation, START, StateGraph } from "../../../../src/mod.ts";
import type { Timers } from "../../../../src/ports.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { until } from "../../../support/wait.ts";
import { trackRunEnds } from "../../scenarios/run-end-tracker.ts";
import { answersIn, graphName, openStreamController, threadId } from "../../scenarios/stock-clients.ts";
import { startCluster, userInput, type Wire } from "../test-cluster.ts";

async function setUp(timers: Timers = systemPorts.timers) {
  const failure = Promise.withResolvers<void>();
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("answer", async ({ messages }) => {
      const text = messages.at(-1)!.content;
      if (text === "Fail later") await failure.promise;
      if (String(text).startsWith("Fail")) throw new Error("no answer");
      return { messages: [{ role: "assistant", content: `Re: ${text === "Ask" ? interrupt("Who?") : text}` }] };
    })
    .addEdge(START, "answer")
    .compile({ name: graphName });
  const cluster = await startCluster([graph]);
  onTestFinished(() => cluster.close());
  const api = cluster.replica({}, { ports: { ...systemPorts, timers } });
  const runElsewhere = (text: string) =>
    api.client().runs.wait(threadId, graphName, { input: userInput(text), ifNotExists: "create", raiseError: false });
  return { send: api.fetch, runElsewhere, fail: failure.resolve };
}

/** Holds back what the server sends on the subscriptions to this channel. */
function delayEvents(send: typeof fetch, channel: string, released: Promise<void>): typeof fetch {
  return async (url, init) => {
    const response = await send(url, init);
    if (!String(url).endsWith("/events") || !String(init?.body).includes(channel)) return response;
    return new Response(response.body!.pipeThrough(new TransformStream({ start: () => released })), response);
  };
}

async function expectIdle(page: Wire, answers: string[]): Promise<void> {
  const view = () => {
    const { messages, isLoading, interrupts } = page.rootStore.getSnapshot();
    return { answers: answersIn(messages), isLoading, interrupts };
  };
  await expect.poll(view, { timeout: 20_000, interval: 10 }).toEqual({ answers, isLoading: false, interrupts: [] });
  expect(page.rootStore.getSnapshot().error).toBeUndefined();
}

it("does not report the failure of a run that the page only watched at its next submit", async () => {
  const { send, runElsewhere, fail } = await setUp();
  const connections = trackRunEnds(send);
  const page = await openStreamController(connections.send);
  await page.submit(userInput("Hi"));
  await connections.waitForRunEnd();
  const failed = runElsewhere("Fail later");
  await until(() => page.rootStore.getSnapshot().messages.length === 3, { what: "the other run's input" });
  fail();
  await Promise.all([failed, connections.waitForRunEnd()]);
  await page.submit(userInput("Again"));
  await expectIdle(page, ["Re: Hi", "Re: Again"]);
});

it("answers an interrupt by its ID before the replay arrives", async () => {
  const { send, runElsewhere } = await setUp();
  await runElsewhere("Hi");
  await runElsewhere("Ask");
  const replay = Promise.withResolvers<void>();
  const page = await openStreamController(delayEvents(send, "input", replay.promise));
  await expect(page.respond("Ada")).rejects.toThrow("No pending interrupt");
  await page.respond("Ada", { interruptId: page.rootStore.getSnapshot().interrupt.id });
  replay.resolve();
  await expectIdle(page, ["Re: Hi", "Re: Ada"]);
});

it("retries once the slower connection has delivered the failure", async () => {
  const { send } = await setUp();
  const content = Promise.withResolvers<void>();
  const connections = trackRunEnds(delayEvents(send, "messages", content.promise));
  const page = await openStreamController(connections.send);
  await page.submit(userInput("Fail"));
  expect(page.rootStore.getSnapshot().error.message).toContain("no answer");
  content.resolve();
  await connections.waitForRunEnd();
  await page.submit(userInput("Again"));
  await expectIdle(page, ["Re: Again"]);
});

it("holds back the replay of a failure for a page that submits as it loads", async () => {
  const submitted = Promise.withResolvers<void>();
  let held = 0;
  const { send, runElsewhere } = await setUp({
    ...systemPorts.timers,
    after(delayMs, run, options) {
      const isGrace = delayMs === 1_000 && new Error().stack!.includes("watchThreadForRuns");
      if (!isGrace) return systemPorts.timers.after(delayMs, run, options);
      held++;
      void submitted.promise.then(run);
      return () => {};
    },
  });
  await runElsewhere("Fail");
  const page = await openStreamController((url, init) =>
    String(url).endsWith("/commands") ? send(url, init).finally(submitted.resolve) : send(url, init),
  );
  await until(() => held >= 2, { what: "both subscriptions to wait" });
  await page.submit(userInput("Again"));
  await expectIdle(page, ["Re: Again"]);
});
