/** The `extract` option of a thread search, which picks values by paths such as `values.messages[-1].content`. */
import { invalid } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RequestFields } from "../request/request-fields.ts";

const maxPaths = 10;
const pathPattern = /^(values|metadata|config|interrupts)(\.[^.[\]]+|\[-?\d+\]){0,100}$/;

/** Returns undefined if the request extracts nothing. A path that a thread lacks gives null. */
export function readExtractor(fields: RequestFields): ((thread: object) => object) | undefined {
  const extract = fields.nested("extract");
  const aliases = Object.keys(extract.json);
  if (aliases.length === 0) return undefined;
  if (aliases.length > maxPaths) throw invalid("extract", `must have at most ${maxPaths} paths, got ${aliases.length}`);
  const paths = aliases.map((alias) => {
    const path = extract.requiredString(alias);
    if (pathPattern.test(path)) return { alias, keys: path.match(/[^.[\]]+/g)! };
    throw invalid(
      `extract.${alias}`,
      'must be a path into values, metadata, config or interrupts, such as "values.messages[-1]"',
    );
  });
  return (thread) => Object.fromEntries(paths.map(({ alias, keys }) => [alias, keys.reduce(readKey, thread) ?? null]));
}

function readKey(parent: unknown, key: string): unknown {
  if (Array.isArray(parent)) return /^-?\d+$/.test(key) ? parent.at(Number(key)) : undefined;
  return isObject(parent) && Object.hasOwn(parent, key) ? parent[key] : undefined;
}
