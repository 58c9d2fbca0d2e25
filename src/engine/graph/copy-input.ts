import { isPlainObject } from "../../run/request/field-validators.ts";
import { copyData } from "../../util/copy-data.ts";
import type { Plan } from "./execution-plan.ts";

/** Copies the input of a workflow, graph or node. The values of untracked channels are handles, and are passed through. */
export function copyInput<Input>({ functional, untracked }: Plan, input: Input): Input {
  if (functional || !isPlainObject(input)) return copyData(input);
  const copyChannel = ([name, value]: [string, unknown]) => [name, untracked?.includes(name) ? value : copyData(value)];
  return (untracked ? Object.fromEntries(Object.entries(input).map(copyChannel)) : copyData(input)) as Input;
}
