/** Shows an approver the arguments that a tool's schema adds to those of the model. */
import { isObject } from "../../../run/request/field-validators.ts";
import { fingerprintJson } from "../fingerprint-json.ts";
import type { Tool } from "./tool.ts";

/** The hashes of the defaults that a JSON Schema declares at any depth, by property name. */
type DeclaredDefaults = ReadonlyMap<string, ReadonlySet<string>>;

const computedDefault = "(computed when the tool runs)";

/**
 * Returns the input with the defaults that parsing applies, or undefined if there are none. Other results of parsing are
 * left out, because a transform may load data that must not be stored or shown.
 */
export async function addInputDefaults(tool: Tool, schema: object, input: unknown): Promise<unknown> {
  try {
    const filled = fillDefaults(input, await tool.read(input), listDefaults(schema));
    return fingerprintJson(filled) === fingerprintJson(input) ? undefined : filled;
  } catch {
    // The call reports invalid input once it is approved.
    return undefined;
  }
}

function listDefaults(schema: object): DeclaredDefaults {
  const defaults = new Map<string, Set<string>>();
  const pending = new Set<object>([schema]);
  for (const parent of pending) {
    for (const [name, child] of Object.entries(parent)) {
      if (typeof child !== "object" || child === null) continue;
      pending.add(child);
      if (child.default !== undefined)
        defaults.set(name, (defaults.get(name) ?? new Set<string>()).add(fingerprintJson(child.default)));
    }
  }
  return defaults;
}

function fillDefaults(given: unknown, parsed: unknown, defaults: DeclaredDefaults): unknown {
  if (Array.isArray(given) && Array.isArray(parsed) && given.length === parsed.length)
    return given.map((item, index) => fillDefaults(item, parsed[index], defaults));
  if (!isObject(given) || !isObject(parsed)) return given;
  const kept = Object.entries(given).map(([name, value]) => [name, fillDefaults(value, parsed[name], defaults)]);
  const added = Object.entries(parsed)
    .filter(([name, value]) => value !== undefined && !Object.hasOwn(given, name) && defaults.has(name))
    // A default such as a generated ID differs from the declared one, and will differ again when the tool runs.
    .map(([name, value]) => [
      name,
      defaults.get(name)!.has(fingerprintJson(value)) ? JSON.parse(JSON.stringify(value)) : computedDefault,
    ]);
  return Object.fromEntries([...kept, ...added]);
}
