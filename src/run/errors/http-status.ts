import { readProperty } from "../../util/read-property.ts";

/** Where the errors of HTTP clients have their status. */
const statusPaths: readonly (readonly [holder: string | undefined, name: string])[] = [
  [undefined, "statusCode"],
  [undefined, "status"],
  // axios, ky and gaxios
  ["response", "status"],
  // got
  ["response", "statusCode"],
  // The AWS SDK
  ["$metadata", "httpStatusCode"],
  // Elasticsearch
  ["meta", "statusCode"],
  // Boom
  ["output", "statusCode"],
];

export interface FoundStatus {
  /** The member of the error that has the status. Undefined if the error itself has it. */
  readonly holder: string | undefined;
  readonly name: string;
  readonly status: number;
}

/** Lists every place in which an error has an HTTP status. Never throws. */
export function findHttpStatuses(thrown: unknown): FoundStatus[] {
  return statusPaths.flatMap(([holder, name]) => {
    const value = readProperty(holder === undefined ? thrown : readProperty(thrown, holder), name);
    const status = typeof value === "number" || typeof value === "string" ? Number(value) : Number.NaN;
    return status >= 100 && status < 600 ? [{ holder, name, status }] : [];
  });
}

/** Returns a header of the response that has caused an error, or "". The name must be in lower case. Never throws. */
export function readResponseHeader(thrown: unknown, name: string): string {
  const headers =
    readProperty(thrown, "responseHeaders") ??
    readProperty(thrown, "headers") ??
    readProperty(readProperty(thrown, "response") ?? readProperty(thrown, "$response"), "headers");
  const get = readProperty(headers, "get");
  try {
    const text = typeof get === "function" ? get.call(headers, name) : readProperty(headers, name);
    return typeof text === "string" ? text : "";
  } catch {
    return "";
  }
}
