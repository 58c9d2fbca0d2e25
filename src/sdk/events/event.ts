import { isStandardSchema, type StandardSchema } from "../../engine/graph/standard-schema.ts";
import { checkNames, invalid } from "../../errors.ts";
import { checkObject } from "../../run/request/field-validators.ts";
import type { Workflow } from "../functional/entrypoint.ts";
import { buildEntrypointPlan, type FunctionalOptions } from "../functional/entrypoint-plan.ts";
import type { EventSource } from "../functional/event-options.ts";
import { buildJobPlan, type JobOptions } from "../functional/job-options.ts";
import type { SchemaInput, SchemaOutput } from "../functional/typed-workflow.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import { deliverEvent, type EventResult } from "./deliver-event.ts";

/** Options for `event`. With a `key`, the events of one key and tenant are delivered in the order of their submission. */
export interface EventOptions<Schema = StandardSchema>
  extends Pick<JobOptions<unknown, Schema>, "key" | "runId">,
    Pick<FunctionalOptions, "residency"> {}

/** What `event` returns. Publishers pass `Input`, and listeners get `Data`. */
export interface WorkflowEvent<Input = unknown, Data = Input> extends Workflow<Input, EventResult>, EventSource<Data> {}

/**
 * Defines an event: a workflow that cancels the workflows that name it in `cancelOn`, and then starts those that name it in `on`. List it in
 * `createApp` with its listeners, and publish it with `submit` or `ctx.submit`. See docs/guides/events.md.
 *
 * @throws `InvalidArgument` if the name, the schema or an option is invalid.
 * @example
 * ```ts
 * import { event } from "agentmatic";
 *
 * const purchased = event("purchased", z.object({ session: z.string() }));
 * const receipt = workflow({ name: "receipt", on: purchased }, (data, ctx) => ctx.task("send", () => data.session));
 * const app = createApp({ graphs: { purchased, receipt } });
 * await app.start();
 * await app.graphs.purchased.submit({ session: "cs_1" }, { tenant: "acme" });
 * ```
 */
export function event<Schema extends StandardSchema>(
  name: string,
  schema: Schema,
  options: EventOptions<Schema> = {},
): WorkflowEvent<SchemaInput<Schema>, SchemaOutput<Schema>> {
  if (!isStandardSchema(schema)) throw invalid("schema", "must be a Standard Schema, such as z.object({})");
  checkObject("options", options);
  checkNames("", options, { key: true, runId: true, residency: true });
  const plan = buildJobPlan({ ...(options as object), name, input: schema, replay: "named" }, (others) =>
    buildEntrypointPlan(others, (data, ctx) => deliverEvent(name, data, ctx)),
  );
  // An event would otherwise wait behind the backlog that it is to cancel, or that an urgent listener is to pass.
  return new CompiledGraph({ ...plan, isEvent: true, priorityOfRun: () => Promise.resolve("high") }) as never;
}
