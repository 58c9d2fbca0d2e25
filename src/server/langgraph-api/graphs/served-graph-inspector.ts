/** The graphs that the API serves, and their drawings and schemas. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { type JsonSchema, jsonSchemaOf, type StandardSchema } from "../../../engine/graph/standard-schema.ts";
import { invalid } from "../../../errors.ts";

/** A compiled graph, an agent, or the result of `fromLangGraph`. */
export interface ServedGraph {
  readonly plan: Plan;
  /** Provides the drawing and schemas of a hosted LangGraph.js graph, which its plan lacks. */
  inspect?(config: object): Promise<GraphInspector>;
}

export type GraphSchemas = Readonly<Record<"input" | "output" | "state" | "context", JsonSchema>>;

export interface GraphInspector {
  draw(xray: boolean | number): Promise<object>;
  schemas(): Promise<GraphSchemas>;
  /** The direct subgraphs by node name. */
  subgraphs(): Promise<readonly (readonly [string, GraphInspector])[]>;
}

export function indexGraphs(graphs: readonly ServedGraph[]): ReadonlyMap<string, ServedGraph> {
  if (!Array.isArray(graphs) || !graphs.every((graph) => typeof graph?.plan?.name === "string"))
    throw invalid("graphs", "must be a list of compiled graphs. Wrap LangGraph.js graphs with fromLangGraph().");
  return new Map(graphs.map((graph) => [graph.plan.name, graph]));
}

export function inspectPlan(plan: Plan): GraphInspector {
  const channels = [...plan.channels.keys()];
  return {
    async draw(xray) {
      const { DrawableGraph } = await import("../../../engine/picture/drawable-graph.ts");
      const { nodes, edges } = new DrawableGraph(plan, { xray }).toJSON();
      return { nodes: nodes.map(({ id, name }) => ({ id, type: "runnable", data: { name } })), edges };
    },
    schemas: async () => ({
      input: describeChannels(plan.input ?? channels, () => convertSchema(plan.inputSchema)),
      output: describeChannels(plan.output ?? channels),
      state: describeChannels(channels),
      context: describeChannels([], () => convertSchema(plan.contextSchema)),
    }),
    subgraphs: async () =>
      [...plan.nodes].flatMap(([name, { subgraph }]) =>
        subgraph ? [[name, inspectPlan(subgraph.plan)] as const] : [],
      ),
  };
}

/** Returns the declared schema, or only the channels' names if there is none that JSON Schema can express. */
export function describeChannels(names: readonly string[], declared?: () => object | undefined): JsonSchema {
  const properties = Object.fromEntries(names.filter((name) => !name.startsWith("__")).map((name) => [name, {}]));
  const untyped = { type: "object", properties };
  try {
    return (declared?.() as JsonSchema | undefined) ?? untyped;
  } catch {
    return untyped;
  }
}

function convertSchema(schema: StandardSchema | undefined): JsonSchema | undefined {
  return schema && jsonSchemaOf(schema, "schema");
}
