import * as ai from "ai";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, Command, MemorySaver, readToolState, type ToolState, workflow } from "../../../../src/mod.ts";
import { durableCall, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { armedFault, startCluster } from "../turn/deploy-turn.ts";
import { describeSituations } from "./ways.ts";

function toolOf(run: (state: ToolState, context: Wire) => unknown, more: object = {}): Wire {
  const execute = async (_input: object, options: Wire) => await run(toolContext(options).state, toolContext(options));
  return { inputSchema: z.object({}), execute, ...more };
}

const addNote = (state: ToolState, note: string) => state.set("notes", [...(state.get<string[]>("notes") ?? []), note]);
const note = toolOf((state, { toolCallId }) => addNote(state, toolCallId));
const list = toolOf((state) => `${state.get("notes")}`);

/** Makes these calls, and then answers with the last tool's result. */
function modelOf(...steps: Wire[][]): Wire {
  return mockModel((step, { prompt }: Wire) => steps[step] ?? [say(prompt.at(-1).content.at(-1).output.value)]);
}

const applicationOwnsHistory = "the application keeps what lasts beyond one run";
const onlyWithThread = { turn: applicationOwnsHistory, durableCall: applicationOwnsHistory };

describeSituations({
  "tools share their state, also in parallel and across a crash": async (agent) => {
    const crash = vi.fn().mockImplementationOnce(() => agent.crash());
    const model = modelOf([call("a", "note"), call("b", "note")], [call("c", "late")], [call("d", "list")]);
    await agent.deploy({ model, tools: { note, list, late: toolOf((state) => addNote(state, "c") ?? crash()) } });
    expect([await agent.ask(), crash.mock.calls.length]).toEqual(["a,b,c", 2]);
  },

  "a call that starts again sees the stored state of one that ran beside it": async (agent) => {
    const crash = vi.fn().mockImplementationOnce(() => agent.untilStored("stored note").then(() => agent.crash()));
    const slow = toolOf(async (state) => {
      const waiting = crash();
      if (waiting) await waiting;
      addNote(state, "slow");
    });
    const fast = toolOf((state) => addNote(state, "stored note"));
    const model = modelOf([call("a", "slow"), call("b", "fast")], [call("c", "list")]);
    await agent.deploy({ model, tools: { slow, fast, list } });
    expect([await agent.ask(), crash.mock.calls.length]).toEqual(["stored note,slow", 2]);
  },

  "the state keeps a failed tool's writes and deletions, and no change to a copy": async (agent) => {
    const write = toolOf(
      (state) => {
        for (const key of ["gone", "__proto__"]) state.set(key, [new Date(0)]);
        state.get<unknown[]>("__proto__")!.push("lost");
        throw new Error("Failed");
      },
      { timeoutMs: 60_000 },
    );
    const remove = toolOf((state) => state.set("gone", undefined));
    const crash = vi.fn().mockImplementationOnce(() => agent.crash());
    const read = toolOf((state) => crash() ?? JSON.stringify(state.keys().map((key) => [key, state.get(key)])));
    const model = modelOf([call("a", "write")], [call("b", "remove")], [call("c", "read")]);
    await agent.deploy({ model, tools: { write, remove, read } });
    expect(JSON.parse(await agent.ask())).toEqual([["__proto__", ["1970-01-01T00:00:00.000Z"]]]);
  },

  "the state refuses what a recovery would lose": async (agent) => {
    const codeOf = (run: () => unknown) =>
      Promise.resolve()
        .then(run)
        .catch(({ code }) => code);
    let earlier: ToolState;
    const first = toolOf((state) => {
      earlier = state;
    });
    const second = toolOf(async (state, { task }) => {
      const inTask = await task("write", () => codeOf(() => state.set("key", 1)));
      return `${[inTask, await codeOf(() => earlier.set("key", 1)), await codeOf(() => state.set("key", () => 1))]}`;
    });
    await agent.deploy({ model: modelOf([call("a", "first")], [call("b", "second")]), tools: { first, second } });
    expect(await agent.ask()).toBe("FailedPrecondition,FailedPrecondition,StateNotSerializable");
  },

  "the state lasts through an approval and a deploy, and belongs to its thread": {
    except: onlyWithThread,
    async check(agent) {
      const model = modelOf([call("a", "note")], [call("b", "list")]);
      const spec = { model, tools: { note, list: { ...list, needsApproval: true } } };
      await agent.deploy(spec);
      await agent.ask();
      await agent.deploy(spec);
      expect(await agent.approve()).toBe("a");
      await agent.ask("Go.", { threadId: "other" });
      const { values } = await agent.app.graphs.agent.graph.getState({ threadId: "other" });
      expect(readToolState(values.messages)).toEqual({ notes: ["a"] });
    },
  },

  "the next message has the state of the finished calls of a cancelled step": {
    except: onlyWithThread,
    async check(agent) {
      const hang = toolOf((_state, { signal }) => until(() => signal.aborted, { what: "the cancellation" }));
      const fast = toolOf((state) => addNote(state, "stored note"));
      const model = modelOf([call("a", "hang"), call("b", "fast")], [call("c", "list")]);
      await agent.deploy({ model, tools: { hang, fast, list } });
      const asked = agent.ask().catch(() => undefined);
      await agent.untilStored("stored note");
      await agent.app.runs.cancel(agent.runId);
      await asked;
      expect(await agent.ask()).toBe("stored note");
    },
  },
});

test("a workflow reads the same state after each call, also when it replays them after a pause", async () => {
  const seen: string[] = [];
  const flow = workflow("flow", async (_input: object, context) => {
    for (const id of ["a", "b"]) {
      const model = mockModel([[call(id, "note")]]);
      await durableCall(context, { id }, (wrap) => ai.generateText(wrap({ model, tools: { note }, prompt: "Go." })));
      seen.push(`${readToolState(context).notes}`);
    }
    context.interrupt("Continue?");
  });
  const app = await inApp({ flow }, new MemorySaver());
  await app.graphs.flow.invoke({}, { threadId: "t" });
  await app.graphs.flow.invoke(new Command({ resume: true }), { threadId: "t" });
  expect(seen).toEqual(["a", "a,b", "a", "a,b"]);
});

test.each([false, true])("a turn keeps what a sub-agent writes, with recordsInTools: %s", async (recordsInTools) => {
  const fault = armedFault();
  const crash = vi.fn().mockImplementationOnce(fault.arm);
  const ask = (model: Wire, tools: Wire) => generateText({ model, tools, prompt: "Go.", stopWhen: ai.isStepCount(9) });
  const delegate = toolOf(async (state) => {
    const write = (text: string) => ({ inputSchema: z.object({}), execute: async () => addNote(state, text) });
    await ask(mockModel([[call("x", "x")], [call("y", "y")], [say("Done.")]]), { x: write("x"), y: write("y") });
  });
  const body = async (_input: object, context: Wire) => {
    const model = modelOf([call("a", "delegate")], [call("b", "read")]);
    const { text } = await ask(model, { delegate, read: toolOf((state) => crash() ?? `${state.get("notes")}`) });
    return [text, readToolState(context)];
  };
  const { answer } = await startCluster(body, fault, { recordsInTools });
  expect([await answer({}), crash.mock.calls.length]).toEqual([["x,y", { notes: ["x", "y"] }], 2]);
});

test("an agent without a store has state too, which its model never sees", async () => {
  const model = mockModel([[call("a", "note")], [say("Done.")]]);
  const { messages } = await Agent.builder("agent").llm(model).tools({ note }).build().invoke("Go.");
  expect(readToolState(messages)).toEqual({ notes: ["a"] });
  expect(JSON.stringify(model.requests)).not.toContain("notes");
});
