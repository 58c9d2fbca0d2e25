import { invalid } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { isPlainObject } from "../run/request/field-validators.ts";

/**
 * What tasks return instead of executing, by task name. A function is called with the task's arguments, and may throw. Stubs also
 * apply in subgraphs and children. A stub that matches no task is an error.
 */
export type TaskStubs = Readonly<Record<string, unknown>>;

export interface StubbedPorts {
  readonly ports: Ports;
  /** Throws `InvalidArgument` if a stub has matched no task. The work that it was meant to replace has then been executed. */
  checkAllUsed(): void;
}

/** Throws `InvalidArgument` unless `stubs` is an object. */
export function withTaskStubs(ports: Ports, stubs: TaskStubs | undefined): StubbedPorts {
  if (stubs === undefined) return { ports, checkAllUsed() {} };
  if (!isPlainObject(stubs))
    throw invalid("stubs", 'must map task names to results, such as { charge: { id: "ch_1" } }');
  const unused = new Set(Object.keys(stubs));
  const toFunction = ([name, stub]: [string, unknown]) => {
    const call = (...args: readonly unknown[]) => {
      unused.delete(name);
      return typeof stub === "function" ? stub(...args) : stub;
    };
    return [name, call] as const;
  };
  return {
    ports: { ...ports, taskStubs: new Map(Object.entries(stubs).map(toFunction)) },
    checkAllUsed() {
      const [name] = unused;
      if (name !== undefined)
        throw invalid(
          `stubs.${name}`,
          "matches no task that has run. Correct or remove it. To stub a child or a subgraph, name its tasks",
        );
    },
  };
}
