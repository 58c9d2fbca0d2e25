/**
 * What a stored error keeps of its HTTP response. Code such as `error.response?.data.message` expects a whole response or none, so a
 * response never keeps its status alone.
 */
import { isPlainObject } from "../../run/request/field-validators.ts";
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

/** Objects such as `request` and `config` are emptied instead of removed, so that reading one of their fields does not throw. */
function copyResponse(response: object, status: number): Fields {
  const copy: Fields = {};
  for (const name of new Set([...Object.keys(response).filter(isPublicName), ...answerNames])) {
    const value = readProperty(response, name);
    if (value !== undefined && answerNames.includes(name)) copy[name] = copyAnswer(value, status);
    else if (typeof value === "object" && value !== null) copy[name] = {};
  }
  return copy;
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
