/** Agents whose tools or approval settings change while a thread waits or a run is in flight. */

import { describe, expect, test } from "vitest";
import { z } from "zod";
import { registerGraphsInCatalog } from "../../../../../src/cluster/worker/register-graphs-in-catalog.ts";
import { LocalRunner } from "../../../../../src/engine/local/local-runner.ts";
import {
  Command,
  CompiledGraph,
  createReactAgent,
  createSupervisor,
  MemorySaver,
  mcpTools,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import type { Runner } from "../../../../../src/run/runner-interface.ts";
import { graphRefOf, servesVersion } from "../../../../../src/run/versions/graph-version.ts";
import { createConversationChannel } from "../../../../../src/sdk/agent/messages.ts";
import type { ToolOptions } from "../../../../../src/sdk/agent/tools/tool.ts";
import { scripted, toolCallPart } from "../model-helpers.ts";

const input = { messages: { role: "user", content: "pay" } } as const;
const thread = { threadId: "t" };
const rules = { always: true, never: false, "a function that asks": () => true, "a function that allows": () => false };
type Rule = keyof typeof rules;
type Execute = ToolOptions<{ sum: number }>["execute"];

const resume = (answer: unknown) => new Command({ resume: answer });

function payTool(rule: Rule, execute: Execute = () => "paid", name = "pay"): Tool {
  return tool({ name, description: "Pays", input: z.object({ sum: z.number() }), approval: rules[rule], execute });
}

/** Releases of one agent over one store. `before` runs inside the tool, before it pays. */
function createShop(before?: Execute) {
  const saver = new MemorySaver();
  const paid: number[] = [];
  const execute: Execute = async (args, context) => {
    await before?.(args, context);
    return await context.task("transfer", () => paid.push(args.sum));
  };
  const llm = scripted([[toolCallPart("c1", "pay", { sum: 50 })], "done"]);
  const release = (rule: Rule | "removed") =>
    createReactAgent({
      name: "shop",
      llm,
      tools: rule === "removed" ? [] : [payTool(rule, execute)],
      checkpointer: saver,
    });
  return { saver, paid, release };
}

describe.each(["always", "a function that asks"] as const)("an approval requested by %s", (first) => {
  test.each(Object.keys(rules) as Rule[])("binds after the setting changes to %s", async (second) => {
    for (const [answer, expected] of [
      [false, []],
      [true, [50]],
      [{ approved: true, input: { sum: 7 } }, [7]],
    ]) {
      const { paid, release } = createShop();
      await release(first).invoke(input, thread);
      expect((await release(second).invoke(null, thread)).__interrupt__).toHaveLength(1);
      expect((await release(second).invoke(resume(answer), thread)).__interrupt__).toBeUndefined();
      expect(paid).toEqual(expected);
    }
  });

  test("keeps its edit when the tool interrupts afterwards", async () => {
    const codes: unknown[] = [];
    const { paid, release } = createShop((_, { interrupt }) => codes.push(interrupt("code?")));
    await release(first).invoke(input, thread);
    await release(first).invoke(resume({ approved: true, input: { sum: 7 } }), thread);
    await release("never").invoke(resume("1234"), thread);
    expect({ paid, codes }).toEqual({ paid: [7], codes: ["1234"] });
  });

  test("is not satisfied by the answer to the tool's own interrupt", async () => {
    const { paid, release } = createShop(async (_, { task, interrupt }) => interrupt(await task("quote", () => "ok?")));
    await release("never").invoke(input, thread);
    const { __interrupt__ } = await release(first).invoke(resume(true), thread);
    expect(__interrupt__).toMatchObject([{ value: { type: "approval" } }]);
    expect(paid).toEqual([]);
    await release(first).invoke(resume(true), thread);
    expect(paid).toEqual([50]);
  });

  test("binds in a fork", async () => {
    const { paid, release } = createShop();
    await release(first).invoke(input, thread);
    const { config } = (await release(first).getState(thread))!;
    await release(first).invoke(resume(false), thread);
    await release("never").invoke(resume({ approved: true, input: { sum: 7 } }), config);
    expect(paid).toEqual([7]);
  });

  test("binds inside a supervised agent", async () => {
    const { saver, paid, release } = createShop();
    const llm = scripted([[toolCallPart("s1", "transfer_to_shop", { task: "pay" })], "done"]);
    const team = (rule: Rule) => createSupervisor({ name: "team", llm, agents: [release(rule)], checkpointer: saver });
    await team(first).invoke(input, thread);
    await team("never").invoke(resume(false), thread);
    expect(paid).toEqual([]);
  });
});

describe("the version that callers and workers compare", () => {
  const llm = scripted([]);
  const agent = (tools: readonly Tool[]) => createReactAgent({ name: "shop", llm, tools });
  const graphs = {
    "an agent": agent,
    "an explicit version": (tools: readonly Tool[]) => createReactAgent({ name: "shop", version: "2", llm, tools }),
    "a supervisor": (tools: readonly Tool[]) => createSupervisor({ name: "team", llm, tools, agents: [agent([])] }),
    "a supervised agent": (tools: readonly Tool[]) => createSupervisor({ name: "team", llm, agents: [agent(tools)] }),
    "a subgraph": (tools: readonly Tool[]) =>
      new StateGraph({ messages: createConversationChannel() })
        .addNode("shop", agent(tools))
        .addEdge(START, "shop")
        .compile({ version: "2" }),
  };

  test.each(Object.entries(graphs))("covers the tools of %s", async (_, build) => {
    const client = {
      listTools: async () => ({ tools: [{ name: "remote", inputSchema: {} }] }),
      callTool: async () => ({}),
    };
    const pair = [payTool("never"), payTool("never", undefined, "refund")];
    const toolSets = [
      [],
      pair,
      [payTool("never")],
      [payTool("always")],
      [payTool("a function that asks")],
      await mcpTools(client),
      await mcpTools(client, { approval: true }),
    ];
    const versions = toolSets.map((tools) => graphRefOf(build(tools).plan).version);
    for (const wanted of versions) expect(versions.filter((served) => servesVersion(served, wanted))).toHaveLength(1);
    expect(graphRefOf(build(pair.toReversed()).plan).version).toBe(versions[1]);

    // Runs stored without a fingerprint still execute, but a worker without one cannot take a run that has one.
    const bare = build([]).plan.version;
    expect(versions.every((version) => servesVersion(version, bare) && !servesVersion(bare, version))).toBe(true);
  });
});

test.each([
  ["always", "never", "asks"],
  ["always", "a function that allows", "asks"],
  ["a function that allows", "never", "asks"],
  ["never", "always", "asks"],
  ["removed", "never", "skips the call"],
  ["never", "removed", "skips the call"],
  ["never", "a function that allows", "pays"],
] as const)("a run submitted with %s and executed with %s %s", async (caller, worker, outcome) => {
  const { saver, paid, release } = createShop();
  const runner = new LocalRunner({ plan: release(worker).plan, saver, ports: systemPorts, region: "" });
  const graph = new CompiledGraph(release(caller).plan, { checkpointer: saver, cluster: { runner: () => runner } });
  const { __interrupt__ } = await graph.invoke(input as never, thread);
  expect(__interrupt__ !== undefined).toBe(outcome === "asks");
  expect(paid).toEqual(outcome === "pays" ? [50] : []);
});

test.each([
  ["always", "recorded", []],
  ["removed", "recorded", []],
  ["never", "recorded", [50]],
  ["never", "unknown", []],
] as const)(
  "a run without a manifest keeps the setting %s of a version that is %s",
  async (caller, state, expected) => {
    const { saver, paid, release } = createShop();
    const { plan } = release(caller);
    if (state === "recorded") await registerGraphsInCatalog(saver, systemPorts, [plan], false);
    const worker = new LocalRunner({
      plan: release("a function that allows").plan,
      saver,
      ports: systemPorts,
      region: "",
    });
    // Like an HTTP client, this names a version and sends no settings.
    const runner: Runner = { start: ({ settings: _, ...request }) => worker.start(request) };
    await new CompiledGraph(plan, { checkpointer: saver, cluster: { runner: () => runner } }).invoke(
      input as never,
      thread,
    );
    expect(paid).toEqual(expected);
  },
);
