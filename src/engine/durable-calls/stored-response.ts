/**
 * What a stored error keeps of its HTTP response. Code such as `error.response?.data.message` expects a whole response or none, so a
 * response never keeps its status alone.
 */
import { isObject, isPlainObject } from "../../run/request/field-validators.ts";
import { removeLikelyKeys } from "../../util/client-keys.ts";
import { isCredential, isPublicName } from "../../util/credential-names.ts";
import { readProperty } from "../../util/read-property.ts";
import { findHttpStatuses } from "../policy/http-status.ts";

type Fields = Record<string, unknown>;

/** The members that hold the server's answer. Any other may describe the request, and so hold its key. */
const answerNames = ["data", "body", "text", "payload", "headers", "statusText", "statusMessage", "requestId"];
const maxMemberChars = 65_536;

/** Returns the status as `status`, and in the place where the client has put it. Never throws. */
export function selectHttpFields(error: Error): Fields {
  const fields: Fields = {};
  for (const { holder, name, status } of findHttpStatuses(error)) {
    fields[holder === undefined ? name : "status"] ??= status;
    const response = holder === undefined ? undefined : readProperty(error, holder);
    // The `Response` of `fetch` is read through methods, which no copy has.
    if (holder === undefined || typeof readProperty(response, "json") === "function") continue;
    fields[holder] = { ...(fields[holder] ?? copyResponse(response as object, status)), [name]: status };
  }
  return fields;
}

/** Gives a stored response's headers the `get` and `has` that axios has. */
export function restoreResponse(response: unknown): unknown {
  if (!isPlainObject(response) || !isPlainObject(response.headers)) return response;
  const { headers } = response;
  const has = (name: string) => Object.hasOwn(headers, name.toLowerCase());
  const methods: Fields = { has, get: (name: string) => (has(name) ? headers[name.toLowerCase()] : undefined) };
  // A prototype or a hidden property would keep the headers, and with them the error, out of state and outputs.
  const get = (target: Fields, name: string) => (name in target ? target[name] : methods[name]);
  return { ...response, headers: new Proxy(headers, { get }) };
}

function copyResponse(response: object, status: number): Fields {
  const copy: Fields = {};
  for (const name of new Set([...Object.keys(response).filter(isPublicName), ...answerNames])) {
    const value = readProperty(response, name);
    if (value !== undefined && answerNames.includes(name)) copy[name] = copyAnswer(value, status);
    else if (Array.isArray(value)) copy[name] = [];
    else if (isObject(value)) copy[name] = copyShape(value);
  }
  return copy;
}

/** `request` and `config` keep their objects without any value, so that reading `config.headers.accept` does not throw. */
function copyShape(object: object): Fields {
  const names = Object.keys(object).filter((name) => isPublicName(name) && isObject(readProperty(object, name)));
  return Object.fromEntries(names.map((name) => [name, {}]));
}

/** Copies plain data without keys, which a server may quote. Long text is cut, and an object that is too large or a stream is emptied. */
function copyAnswer(value: unknown, status: number): unknown {
  const redact = (text: string) => removeLikelyKeys(text, { status });
  if (typeof value === "string") return redact(value.slice(0, maxMemberChars));
  const keepData = (name: string, member: unknown) => {
    if (name === "set-cookie" || isCredential(name, member)) return undefined;
    return Object(member) !== member || Array.isArray(member) || isPlainObject(member) ? member : {};
  };
  try {
    const json = ArrayBuffer.isView(value) ? "{}" : JSON.stringify(value, keepData);
    if (json.length > maxMemberChars) return {};
    return JSON.parse(json, (_, member) => (typeof member === "string" ? redact(member) : member));
  } catch {
    // The body has a cycle or a bigint.
    return {};
  }
}
