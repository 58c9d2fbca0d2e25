/**
 * What a stored error keeps of its HTTP response. Code such as `error.response?.data.message` expects a whole response or none, so a
 * response never keeps its status alone.
 */

import { readProperty } from "../../../util/read-property.ts";
import { isPublicName } from "../../../util/secrets/credential-names.ts";
import { findHttpStatuses } from "../http-status.ts";
import { copyShape, type ErrorDataCopier } from "./error-data.ts";

type Fields = Record<string, unknown>;

/** The members that hold the server's answer. Any other may describe the request, and so hold its key. */
const answerNames = [
  "data",
  "body",
  "text",
  "payload",
  "headers",
  "statusText",
  "statusMessage",
  "requestId",
  "code",
  "message",
  "error",
  "errors",
];

/** Returns the status as `status`, and the response in the place where the client has put it. */
export function selectHttpFields(error: Error, copier: ErrorDataCopier): Fields {
  const fields: Fields = {};
  for (const { holder, name, status } of findHttpStatuses(error)) {
    fields[holder === undefined ? name : "status"] ??= status;
    const response = holder === undefined ? undefined : readProperty(error, holder);
    // The `Response` of `fetch` is read through methods, which no copy has.
    if (holder === undefined || typeof readProperty(response, "json") === "function") continue;
    fields[holder] = { ...(fields[holder] ?? copyResponse(response as object, copier)), [name]: status };
  }
  return fields;
}

/** Each member has its own size limit, so that a large body does not take the headers with it. */
function copyResponse(response: object, copier: ErrorDataCopier): Fields {
  const copy: Fields = {};
  for (const name of new Set([...Object.keys(response).filter(isPublicName), ...answerNames])) {
    const value = readProperty(response, name);
    const isObject = typeof value === "object" && value !== null;
    const member = answerNames.includes(name)
      ? copier.copyMember(name, value)
      : isObject
        ? copyShape(value)
        : undefined;
    if (member !== undefined) copy[name] = member;
    else if (isObject) copy[name] = {};
  }
  return copy;
}
