import { invalid } from "../../errors.ts";
import { type EntrypointOptions, entrypoint, type ValueOf, type Workflow } from "./entrypoint.ts";
import { checkFunction, type WorkflowContext } from "./entrypoint-plan.ts";

/** Options for `workflow`. */
export interface WorkflowOptions extends Omit<EntrypointOptions, "replay"> {}

/**
 * Creates a durable function: an `entrypoint` with `replay: "named"`, which needs no `install()`. After a crash or a pause the
 * function runs again, and each finished call returns its stored result. A call is identified by its name and `id`, so a deploy
 * may add, remove and reorder calls. See docs/reference/replay.md.
 *
 * @throws `InvalidArgument` if an option is invalid.
 * @example
 * ```ts
 * const order = workflow({ name: "order", checkpointer: new MemorySaver() }, async (items: string[], ctx) => {
 *   await Promise.all(items.map((item) => ctx.task({ name: "reserve", id: item }, () => reserve(item))));
 *   return ctx.interrupt<boolean>("Ship it?") ? await ctx.task("ship", () => ship(items)) : "cancelled";
 * });
 * ```
 */
export function workflow<Input, Returned>(
  nameOrOptions: string | WorkflowOptions,
  run: (input: Input, context: WorkflowContext<NoInfer<Input>>) => Returned | Promise<Returned>,
): Workflow<Input, ValueOf<Returned>> {
  const options = typeof nameOrOptions === "string" ? { name: nameOrOptions } : nameOrOptions;
  if (typeof options !== "object" || options === null)
    throw invalid("workflow", "the first argument must be a name, or an options object with a name");
  if (((options as EntrypointOptions).replay ?? "named") !== "named")
    throw invalid("replay", "is always named in a workflow; use entrypoint() for another mode");
  checkFunction("workflow", options.name, run);
  return entrypoint(
    { ...options, replay: "named" },
    run as (input: Input, context: object) => Returned | Promise<Returned>,
  );
}
