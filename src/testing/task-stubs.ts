import { invalid } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { isPlainObject } from "../run/request/field-validators.ts";

/**
 * What tasks return instead of executing, by task name. A function is called with the task's arguments, and may throw. Stubs also
 * apply in subgraphs and children.
 */
export type TaskStubs = Readonly<Record<string, unknown>>;

/** Throws `InvalidArgument` unless `stubs` is an object. */
export function withTaskStubs(ports: Ports, stubs: TaskStubs | undefined): Ports {
  if (stubs === undefined) return ports;
  if (!isPlainObject(stubs))
    throw invalid("stubs", 'must map task names to results, such as { charge: { id: "ch_1" } }');
  const functions = Object.entries(stubs).map(([name, stub]) => [name, typeof stub === "function" ? stub : () => stub]);
  return { ...ports, taskStubs: new Map(functions as [string, () => unknown][]) };
}
