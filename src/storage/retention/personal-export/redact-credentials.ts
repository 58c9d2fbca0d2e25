/** Removes credentials from the parts of an export that an application chooses freely. */

import { hasCallOptions } from "../../../run/call-options.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { isSecretName } from "../../model-calls/credential-filter.ts";
import { parseWireValue } from "../collections/exported-content.ts";

const redacted = "[redacted]";
const authorizationValue = /^(bearer|basic) \S+$|^eyJ[\w-]+\.[\w-]+\.[\w-]*$/i;

/** Replaces the strings below a name such as `token` or `cookie`, and any that is a JWT or an `Authorization` value. */
export function redactContext(given: Json, isSecret = false): Json {
  const value = parseWireValue(given) as Json;
  if (typeof value === "string")
    return isSecret || authorizationValue.test(value) ? redacted : (redactUrl(value) as string);
  if (Array.isArray(value)) return value.map((item) => redactContext(item, isSecret));
  if (!isObject(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, item]) => [name, redactContext(item as Json, isSecret || isSecretName(name))]),
  );
}

/** Redacts the options of a durable agent's call, which a subgraph or release 0.4 keeps in its state. Returns any other value as it is. */
export function redactCallOptions(value: Json): Json {
  const request: unknown = value;
  if (!hasCallOptions(request)) return value;
  const { parameters } = request;
  return { ...request, parameters: { ...parameters, options: redactContext(parameters.options as Json) } } as Json;
}

/** Removes a URL's user, password and query. Returns any other value as it is. */
export function redactUrl(value: unknown): unknown {
  if (typeof value !== "string") return value;
  return value.replace(/^([a-z][\w+.-]*:\/\/)(?:[^\s/]*@)?([^\s?#]*)\S*$/i, "$1$2");
}
