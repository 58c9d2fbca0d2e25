/**
 * State in RPC responses. A `google.protobuf.Value` cannot nest deeply and costs about 200 bytes of heap per item, so state
 * that does not fit one travels as JSON text in a sibling `*_json` field.
 */
import type { Value } from "@bufbuild/protobuf/wkt";
import { invalid } from "../../../errors.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { maxJsonDepth, measureJson } from "../../../run/request/measure-json.ts";
import { jsonFromWire, jsonToWire } from "./json.ts";

/** Converting a million values would block the event loop for seconds, long enough for HTTP/2 pings to time out. */
const maxResponseValues = 250_000;

/** How many more values one response may carry as `google.protobuf.Value`. */
export interface ValueBudget {
  remaining: number;
}

export function newValueBudget(): ValueBudget {
  return { remaining: maxResponseValues };
}

/**
 * Returns the contents of `field` and of its sibling. When the text is used, `field` holds an error that names the sibling,
 * so that a client unaware of it does not mistake the state for null.
 */
export function encodeResponseJson(
  field: string,
  json: Json,
  budget: ValueBudget = newValueBudget(),
): readonly [value: Value, text: string] {
  const { values, depth } = measureJson(json);
  if (depth <= maxJsonDepth && values <= budget.remaining) {
    budget.remaining -= values;
    return [jsonToWire(field, json), ""];
  }
  const message = `${field} is too large or too deep for google.protobuf.Value (${values} values, ${depth} levels). Read ${field}_json instead, or upgrade the client.`;
  return [jsonToWire(field, { error: { code: "StateNotSerializable", message } }), JSON.stringify(json)];
}

/** The inverse of `encodeResponseJson`. Throws `InvalidArgument`, naming `path`. */
export function decodeResponseJson(path: string, value: Value | undefined, text: string): Json {
  if (text === "") return value ? jsonFromWire(path, value) : null;
  try {
    return JSON.parse(text);
  } catch {
    throw invalid(`${path}_json`, "is not JSON");
  }
}
