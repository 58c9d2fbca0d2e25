/** A request for staff returns to the Inbox after a failed turn that no chat handler has seen end. */

import { expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { Command, createReactAgent, MemorySaver, tool } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { readCurrentRun } from "../../../../src/storage/waits/thread-runs/read-current-run.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

const config = { threadId: "c1", user: "ann" };

async function setUp(hasCluster: boolean) {
  const execute = vi.fn(() => "refunded");
  const tools = [tool({ name: "refund", description: "Refunds.", input: z.object({}), approver: "staff", execute })];
  const llm = scriptedModel([toolCall("refund"), new Error("no credit"), "Done."], { by: "call" });
  const checkpointer = new MemorySaver();
  const agent = createReactAgent({ name: "desk", llm, tools });
  const cluster = hasCluster ? await InProcessCluster.start([agent.plan]) : undefined;
  const service = cluster && new RunsService(cluster.coordinator);
  const graph = cluster?.bind(agent) ?? (await inApp({ agent }, checkpointer)).graphs.agent;
  const { clock } = cluster?.coordinator.ports ?? systemPorts;
  const wallMs = clock.wallMs.bind(clock);
  const now = vi.spyOn(clock, "wallMs");
  onTestFinished(async () => {
    await service?.close();
    now.mockRestore();
    await cluster?.[Symbol.asyncDispose]();
  });
  return {
    execute,
    graph,
    saver: cluster?.saver ?? checkpointer,
    async send(content: string, isChat: boolean) {
      const input = { messages: [{ role: "user", content }] } as const;
      return await (await graph.start(input, config, [], undefined, isChat ? { chat: true } : {})).end;
    },
    async fireTimers() {
      now.mockImplementation(() => wallMs() + 60_000);
      await (service ? service.startTimers() : inApp({ agent }, checkpointer));
    },
  };
}

it.each([
  { hasCluster: true, isChat: false },
  { hasCluster: false, isChat: false },
  { hasCluster: false, isChat: true },
])("asks staff again after a failed turn on a chat's thread: %o", async ({ hasCluster, isChat }) => {
  const { execute, graph, saver, send, fireTimers } = await setUp(hasCluster);
  await send("Refund", true);
  const { interrupts } = (await graph.getState(config))!;
  expect((await send("News?", isChat)).status).toBe("failed");
  await fireTimers();
  const isPaused = async () => (await readCurrentRun(saver, config.threadId))?.state.status === "interrupted";
  await until(isPaused, { what: "the reminder" });
  await graph.invoke(new Command({ resume: { [interrupts[0]!.id]: true } }), config);
  expect(execute).toHaveBeenCalledTimes(1);
});

it("leaves the failed step of a thread without a chat to its caller, whose retry asks staff again", async () => {
  const { graph, saver, send } = await setUp(false);
  await send("Refund", false);
  const { interrupts } = (await graph.getState(config))!;
  await send("News?", false);
  expect(await saver.listDocuments({ prefix: "timer/", limit: 1 })).toEqual([]);
  expect((await graph.invoke(null, config)).__interrupt__).toEqual(interrupts);
});
