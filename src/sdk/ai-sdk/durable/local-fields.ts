/** Keeps the fields of steps and callback events that hold code, or may hold credentials, out of the store and off the wire. */
import { isPlainObject } from "../../../run/request/field-validators.ts";
import { unsupportedSetting } from "./check-settings.ts";
import { type Fields, hasSameEntries } from "./fields.ts";

const localFields: readonly string[] = ["runtimeContext", "toolsContext", "toolContext", "tools", "headers"];

/** Lists the fields that were left out, and for each whether it had the value of the agent's own setting. */
const omittedKey = "agentmatic.omitted";

export function omitLocalFields(event: object, settings: Fields): Fields {
  const copy: Record<string, unknown> = {};
  const omitted: Record<string, boolean> = {};
  for (const [name, value] of Object.entries(event)) {
    if (name === "steps") copy.steps = value.map((step: object) => omitLocalFields(step, settings));
    else if (name === "finalStep") copy.finalStep = omitLocalFields(value, settings);
    else if (isLocal(name, value)) omitted[name] = isSame(value, readSetting(name, event as Fields, settings));
    else copy[name] = value;
  }
  return Object.keys(omitted).length > 0 ? { ...copy, [omittedKey]: omitted } : copy;
}

/**
 * Takes omitted fields from the caller's copy of the agent. Reading one that only the executing process has throws `Unsupported`.
 *
 * @param settings Undefined if the agent's code is not in this process.
 */
export function restoreLocalFields(event: Fields, settings: Fields | undefined): Fields {
  const { [omittedKey]: omitted = {}, ...restored }: Record<string, unknown> = event;
  for (const [name, isOwn] of Object.entries(omitted as Fields)) {
    const get = () => {
      throw unsupportedSetting(
        name,
        "it stays in the process that executes the call. Read it in a callback of the agent",
      );
    };
    if (isOwn && settings) restored[name] = readSetting(name, event, settings);
    else Object.defineProperty(restored, name, { get });
  }
  return restored;
}

function isLocal(name: string, value: unknown): boolean {
  if (value == null) return false;
  // The last event has the parsed output under the name that earlier events use for the setting.
  if (name === "output") return typeof (value as Fields).parseCompleteOutput === "function";
  return localFields.includes(name) && !isSame(value, {});
}

function readSetting(name: string, { toolCall }: Fields, settings: Fields): unknown {
  if (name !== "toolContext") return settings[name];
  return (settings.toolsContext as Fields | undefined)?.[(toolCall as { toolName: string }).toolName];
}

function isSame(a: unknown, b: unknown): boolean {
  return a === b || (isPlainObject(a) && isPlainObject(b) && hasSameEntries(a, b));
}
