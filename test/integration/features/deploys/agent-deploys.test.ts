/** A backend keeps calling an agent while its workers are replaced. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Agent, Command, MemorySaver, type Tool, tool } from "../../../../src/mod.ts";
import { textOf } from "../../../../src/sdk/agent/messages.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { createResearchTeam } from "../../../support/agents/research-team.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run failed; see", "Run is waiting for a worker", "the application has version");

const thread = { threadId: "t" };
const approve = new Command({ resume: true });
const saying = (text: string) => Agent.builder("desk").llm(scriptedModel(() => text));
const define = (name: string, execute: Parameters<typeof tool>[0]["execute"], approval = false) =>
  tool({ name, description: name, input: z.object({}), approval, execute });

function createCluster() {
  const checkpointer = new MemorySaver();
  const discovery = { find: async () => [] };
  const cluster = new ClusterConfig({ topology: "coordinator-worker", discovery, takeoverMs: 50 });
  onTestFinished(() => cluster.close());
  const coordinator = cluster.coordinator(checkpointer);
  const stops: (() => Promise<void>)[] = [];
  /** Starts a worker beside the others, and returns the function that stops it. */
  const start = async (...graphs: Agent<unknown>[]) => {
    const server = await serveWorker({ listen: "127.0.0.1:0", graphs, store: checkpointer, drainMs: 0 });
    const address = formatAddress(server.address);
    coordinator.addWorker(address);
    await coordinator.connect();
    await until(() => coordinator.workers().some((worker) => worker.address === address), { what: "the worker" });
    const stop = async () => {
      await coordinator.removeWorker(address);
      await server.close();
    };
    onTestFinished(stop);
    stops.push(stop);
    return stop;
  };
  const deploy = async (...graphs: Agent<unknown>[]) => {
    const earlier = stops.splice(0);
    await start(...graphs);
    for (const stop of earlier) await stop();
  };
  return { options: { cluster, checkpointer }, start, deploy };
}

describe("an agent that is connected without a version", () => {
  test("gets each deploy's answer, output and step limit", async () => {
    const { options, deploy } = createCluster();
    await deploy(saying("first").build());
    const agent = await Agent.connect("desk", options);
    const pinned = await Agent.connect("desk", { ...options, version: agent.graph.plan.version });
    expect((await agent.invoke("Hi", thread)).text).toBe("first");

    await deploy(saying("2").versionSalt("second").output(z.number()).build());
    expect(await agent.invoke("Hi", thread)).toMatchObject({ output: 2 });
    const { runId } = await pinned.graph.start({ messages: [] }, { threadId: "pinned" }, []);
    expect((await options.checkpointer.getRun(runId))?.spec.graph.version).toBe(pinned.graph.plan.version);

    const llm = scriptedModel(() => toolCall("look", {}));
    await deploy(
      saying("")
        .llm(llm)
        .tools([define("look", () => "")])
        .version("3")
        .maxSteps(3)
        .build(),
    );
    await expect(agent.invoke("Hi", { threadId: "new" })).rejects.toMatchObject({ code: "StepLimit" });
    // The pinned run, which has no user message, may move to this deploy too.
    expect(llm.calls.filter(({ prompt }) => prompt.some(({ role }) => role === "user"))).toHaveLength(2);
  });

  test("returns to the old version when a canary is withdrawn", async () => {
    const { options, start } = createCluster();
    await start(saying("stable").build());
    const stopCanary = await start(saying("canary").versionSalt("canary").build());
    const agent = await Agent.connect("desk", options);
    await stopCanary();
    expect((await agent.invoke("Hi", thread)).text).toBe("stable");
  });

  test("follows a wait that spans a deploy", async () => {
    const { options, deploy } = createCluster();
    const release = (salt: string) =>
      Agent.builder("desk")
        .llm(scriptedModel([toolCall("wait", {}), salt]))
        .tools([define("wait", (_input, { waitForSignal }) => waitForSignal("go"))])
        .versionSalt(salt)
        .build();
    await deploy(release("first"));
    const agent = await Agent.connect("desk", options);
    const answer = agent.invoke("Hi", { ...thread, runId: "r" });
    await until(async () => (await options.checkpointer.getRun("r"))?.state.status === "interrupted", {
      what: "the wait",
    });
    await deploy(release("second"));
    await agent.signal("t", "go");
    expect((await answer).text).toBe("second");
  });

  test("shows the task of a staff request that a later turn has repeated", async () => {
    const { options, deploy } = createCluster();
    const refund = tool({
      name: "refund",
      description: "Refunds",
      input: z.object({}),
      approver: "staff",
      execute: () => "",
    });
    await deploy(
      saying("")
        .llm(scriptedModel([toolCall("refund", {}), "Not yet."]))
        .tools([refund])
        .build(),
    );
    const agent = await Agent.connect("desk", options);
    await agent.invoke("A refund, please", thread);
    await agent.invoke("Any news?", thread);
    const { tasks, approvals } = (await agent.getState(thread))!;
    expect(tasks).toMatchObject([{ interrupts: [{ id: approvals[0]!.id }] }]);
  });

  test("takes on a residency rule that a deploy adds", async () => {
    const { options, deploy } = createCluster();
    await deploy(saying("first").build());
    const agent = await Agent.connect("desk", options);
    await deploy(saying("second").residency("eu").build());
    await expect(agent.signal("t", "name", "Ada")).rejects.toMatchObject({ code: "ResidencyViolation" });
  });

  test("is not found before the first worker has set up the store", async () => {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-connect-"));
    onTestFinished(() => rm(folder, { recursive: true }));
    const store = `sqlite:${join(folder, "runs.db")}`;
    const checkpointer = SqliteSaver.fromUrl(store);
    onTestFinished(() => checkpointer.close());
    const connect = () => Agent.connect("desk", { cluster: createCluster().options.cluster, checkpointer });
    await expect(connect()).rejects.toMatchObject({ code: "NotFound" });
    const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [saying("Hi").build()], store });
    onTestFinished(() => worker.close());
    expect((await connect()).name).toBe("desk");
  });
});

describe("a deploy that adds or removes a background tool", () => {
  test.each([
    ["adds", "connects"],
    ["removes", "connects"],
    ["adds", "builds the old agent"],
    ["removes", "builds the old agent"],
  ])("keeps a pending approval if it %s one and the backend %s", async (change, backend) => {
    const { options, deploy } = createCluster();
    const { researcher } = createResearchTeam();
    let payments = 0;
    const release = (isBackground: boolean) =>
      Agent.builder("desk")
        .llm(scriptedModel([toolCall("pay", {}), "Paid."]))
        .tools([
          define("pay", () => ++payments, true),
          ...(isBackground ? [researcher.asTool({ runAs: "background" })] : []),
        ]);
    const old = release(change === "removes");
    await deploy(old.build(), researcher);
    const agent =
      backend === "connects"
        ? await Agent.connect("desk", options)
        : old.cluster(options.cluster).checkpoint(options.checkpointer).build();
    const { approvals } = await agent.invoke("Pay", thread);
    await deploy(release(change === "adds").build(), researcher);
    expect((await agent.getState(thread))?.approvals).toEqual(approvals);
    expect([(await agent.invoke(approve, thread)).text, payments]).toEqual(["Paid.", 1]);
  });

  test("keeps the approval request and the result of a task whose tool it removes", async () => {
    const { options, deploy } = createCluster();
    const { researcher, leadModel, finishSearches } = createResearchTeam();
    const release = (tools: Tool[]) => Agent.builder("desk").llm(leadModel("researcher")).tools(tools).build();
    await deploy(release([researcher.asTool({ runAs: "background" })]), researcher);
    const agent = await Agent.connect("desk", options);
    await agent.invoke("research paid", thread);
    await until(async () => (await agent.getState(thread))?.approvals.length, { what: "the question" });

    await deploy(release([]), researcher);
    await agent.invoke(approve, thread);
    finishSearches();
    const answers = async () =>
      (await agent.getState(thread))!.values.messages.filter(({ role }) => role === "assistant").map(textOf);
    await expect.poll(answers).toEqual(["", "On it.", "News: facts on paid"]);
  });

  test("leaves the version and the drawing of an agent without one as they were in release 0.3", async () => {
    const { graph } = saying("Hi").build();
    expect(graph.plan.version).toBe("h-9bdbd92610d4c120");
    expect(Object.keys((await graph.getGraphAsync()).nodes)).toEqual(["__start__", "agent", "tools", "__end__"]);
  });
});

test("the builder's migrate converts the threads of an earlier version", async () => {
  const saver = new MemorySaver();
  await saying("old").version("1").checkpoint(saver).build().invoke("Hi", thread);
  const agent = saying("new")
    .version("2")
    .migrate(({ values, next }) => ({ values: { ...values, messages: [] }, next }))
    .checkpoint(saver)
    .build();
  expect((await agent.invoke("Again", thread)).messages.map(textOf)).toEqual(["Again", "new"]);
  expect(() => saying("").migrate("2" as never)).toThrow(invalidField("migrate"));
  expect(() => saying("").versionSalt(2 as never)).toThrow(invalidField("versionSalt"));
});
