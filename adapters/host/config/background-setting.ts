import { invalid } from "../../../src/errors.ts";
import { readEnvironmentVariable } from "../../../src/util/optional-runtime-apis.ts";
import { unquote } from "./unquote-setting.ts";

const variable = "AGENTMATIC_BACKGROUND";

/** Returns whether the operator has turned this process's background work on or off. Throws `InvalidArgument`. */
export function backgroundFromEnvironment(): boolean | undefined {
  const text = unquote(readEnvironmentVariable(variable) ?? "");
  if (text === "") return undefined;
  if (/^(true|1|yes|on)$/i.test(text)) return true;
  if (/^(false|0|no|off)$/i.test(text)) return false;
  throw invalid(variable, 'must be "true" or "false"');
}
