/** The work of every scenario: an agent executes the inserted steps, refunds its context's customer, and says so. */
import * as langgraph from "@langchain/langgraph";
import { ToolLoopAgent } from "ai";
import { z } from "zod";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { createReactAgent, type Saver, tool } from "../../../src/mod.ts";
import { ambientRun } from "../../../src/run/residency/ambient-run.ts";
import { durable, toolContext } from "../../../src/sdk/ai-sdk/mod.ts";
import type { CompiledGraphOptions } from "../../../src/sdk/state-graph/graph-binding.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import type { Wire } from "../langgraph-api/test-cluster.ts";
import { allInsertions, type Faults, type InsertionName, type Site } from "./insertions.ts";
import { graphName } from "./stock-clients.ts";

export type Engine = "native" | "hosted";
/** Each insertion is nested in the one before it. */
export type Step = readonly InsertionName[];

export interface WorkPlan {
  readonly engine: Engine;
  /** The steps of one stage run in parallel. */
  readonly stages: readonly (readonly Step[])[];
  /** Whether a native agent has a cleanup handler, which makes a worker execute its cancellation. */
  readonly cleanup?: boolean;
  /** Whether the native agents are the AI SDK's, made durable. */
  readonly sdk?: boolean;
}

/** One insertion in the plan, such as `0.1.2` for depth 2 of the second step in the first stage. */
type SiteId = string;
type Binding = Omit<CompiledGraphOptions, "checkpointer"> & { readonly checkpointer?: Saver };

export const usagePerCall = { inputTokens: 100, outputTokens: 10 } as const;

export class RefundWork {
  /** The context, owner and residency that each execution of a tool, node or handler saw. */
  readonly observations: object[] = [];
  /** The insertions that have been started or have asked for approval. */
  readonly reached: Set<InsertionName> = new Set();
  readonly finished: (InsertionName | "refund")[] = [];
  readonly cleanups: string[] = [];
  readonly #started: Set<SiteId> = new Set();
  readonly #plan: WorkPlan;
  readonly #faults: Faults;
  readonly #subAgent: Wire;

  constructor(plan: WorkPlan, faults: Faults) {
    this.#plan = plan;
    this.#faults = faults;
    this.#subAgent = this.#agent("clerk", (id) => (this.#nameAt(id) ? [[this.#toolCall(id)], "Done."] : ["Done."]));
  }

  /** The model calls of a native agent that repeats none. A sub-agent answers, after a tool call if it has one. */
  get modelCalls(): number {
    const { stages } = this.#plan;
    const callsOf = (step: Step) => step.filter((name) => allInsertions[name].nests).length + step.length - 1;
    return stages.flat().reduce((sum, step) => sum + callsOf(step), stages.length + 2);
  }

  workerGraphs(): Wire[] {
    return [this.compile(), this.#subAgent];
  }

  compile(binding: Binding = {}): Wire {
    const stages = this.#plan.stages.map((steps, stage) => steps.map((_, step) => `${stage}.${step}.0`));
    if (this.#plan.engine === "hosted") {
      const refund = async (_: unknown, config: Wire) => ({
        messages: [{ role: "assistant", content: await this.#refund(hostedContext(config)) }],
      });
      return fromLangGraph(this.#hostedGraph(stages, refund), { name: graphName, ...binding });
    }
    const calls = [...stages.map((ids) => ids.map((id) => this.#toolCall(id))), toolCall("refund")];
    const cleanup = async (_: unknown, { reason }: Wire, { context }: Wire) => {
      await this.#observe(context);
      this.cleanups.push(reason);
    };
    return this.#agent(graphName, () => calls, { ...binding, ...(this.#plan.cleanup && { cleanup }) });
  }

  /** The model follows the script for the user's message, and then repeats the last tool's result. */
  #agent(name: string, script: (question: string) => Wire[], options: object = {}): Wire {
    const llm = scriptedModel(
      ({ prompt, turn }: Wire) => script(prompt[0].content[0].text)[turn] ?? prompt.at(-1).content[0].output.value,
      { usage: usagePerCall },
    );
    const tools = Object.entries(allInsertions).map(([name, { native, approval }]) =>
      tool({
        name,
        description: name,
        input: z.object({ id: z.string() }),
        approval: approval ? () => Boolean(this.reached.add(name as InsertionName)) : false,
        execute: ({ id }, context) =>
          this.#execute(id, context.context, this.#subAgent, (site) => native(site, context)),
      }),
    );
    const execute = (_: unknown, { context }: Wire) => this.#refund(context);
    const refund = tool({ name: "refund", description: "Refunds.", input: z.object({}), execute });
    const shared = { name, llmRegion: "eu-west-1", ...options };
    if (this.#plan.sdk) return durable(toSdkAgent(llm, [...tools, refund]), shared).graph;
    return createReactAgent({ ...shared, llm, tools: [...tools, refund] });
  }

  #hostedGraph(stages: readonly SiteId[][], finish: Wire = () => ({})): Wire {
    const graph: Wire = new langgraph.StateGraph(langgraph.MessagesAnnotation).addNode("finish", finish);
    for (const id of stages.flat()) {
      const { hosted, nests } = allInsertions[this.#nameAt(id)!];
      if (typeof hosted === "string") throw new Error(hosted);
      const nested = nests && this.#hostedGraph(this.#nameAt(nestedId(id)) ? [[nestedId(id)]] : []);
      graph.addNode(id, (_: unknown, config: Wire) =>
        this.#execute(id, hostedContext(config), nested, hosted).then(() => ({})),
      );
    }
    for (const [index, ids] of [...stages, ["finish"]].entries())
      for (const id of ids) graph.addEdge(stages[index - 1] ?? langgraph.START, id);
    return graph.compile();
  }

  async #execute(id: SiteId, context: Wire, graph: Wire, run: (site: Site) => unknown): Promise<string> {
    const [name, isFirst] = [this.#nameAt(id)!, !this.#started.has(id)];
    this.#started.add(id);
    await this.#observe(context);
    this.reached.add(name);
    const input = { messages: [{ role: "user", content: nestedId(id) }] };
    await run({ ...this.#faults, isFirst, nested: { graph, input } });
    this.finished.push(name);
    return "done";
  }

  async #refund(context: Wire): Promise<string> {
    await this.#observe(context);
    this.finished.push("refund");
    return `Refunded ${context?.customer}.`;
  }

  async #observe(context: Wire): Promise<void> {
    const run = ambientRun();
    const { tenant, user } = (await run?.resolveOwner()) ?? {};
    this.observations.push({
      customer: context?.customer,
      tenant,
      user,
      authenticatedUser: context?.langgraph_auth_user_id ?? user,
      rule: run?.residency?.regions[0],
      region: run?.region,
    });
  }

  #toolCall(id: SiteId): Wire {
    return toolCall(this.#nameAt(id)!, { id }, `call-${id}`);
  }

  #nameAt(id: SiteId): InsertionName | undefined {
    const [stage, step, depth] = id.split(".").map(Number);
    return this.#plan.stages[stage!]![step!]![depth!];
  }
}

function toSdkAgent(model: Wire, tools: readonly Wire[]): ToolLoopAgent<never, Wire> {
  const entries = tools.map(({ name, approval, execute }) => [
    name,
    {
      inputSchema: z.looseObject({}),
      needsApproval: approval,
      execute: (input: unknown, options: Wire) => execute(input, toolContext(options)),
    },
  ]);
  return new ToolLoopAgent({ model, tools: Object.fromEntries(entries) });
}

function nestedId(id: SiteId): SiteId {
  return id.replace(/\d+$/, (depth) => String(Number(depth) + 1));
}

function hostedContext({ configurable, context }: Wire): Wire {
  return { ...configurable, ...context };
}
