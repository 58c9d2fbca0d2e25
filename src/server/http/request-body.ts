/** Parses JSON request bodies. Unknown fields are rejected so that typos do not go unnoticed. */

import { invalid } from "../../errors.ts";
import { checkObject, isObject } from "../../run/request/field-validators.ts";
import { checkValueCount, inputTooLarge } from "../../run/request/input-limits.ts";
import { jsonNestingDepth } from "../../run/request/measure-json.ts";
import { checkBodyUnused } from "../../run/request/used-body.ts";

/**
 * Throws `InvalidArgument`, naming the field, or `ResourceExhausted`. An empty body is an empty object.
 *
 * @param elsewhere Where to send the fields that belong to another route.
 */
export async function readBody<T>(
  request: Request,
  fields: readonly (keyof T & string)[],
  elsewhere: Readonly<Record<string, string>> = {},
): Promise<Partial<T>> {
  const body = parseJsonBody(await readAll(request));
  for (const [name, advice] of Object.entries(elsewhere))
    if (name in body) throw invalid(name, `is not an option of this route; ${advice}`);
  checkFields("", body, fields);
  return body as Partial<T>;
}

/** Like `readBody`, but accepts any fields. */
export function parseJsonBody(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const body = parseBytes(bytes);
  if (!isObject(body)) throw invalid("body", "must be a JSON object");
  return body;
}

/** Like `readBody`, but accepts any JSON value. */
export async function readJson(request: Request): Promise<unknown> {
  return parseBytes(await readAll(request));
}

/** Throws `ResourceExhausted` for a body above `maxBytes`, and `FailedPrecondition` for one that was already read. */
export async function readBytes(request: Request, maxBytes: number): Promise<Uint8Array> {
  checkBodyUnused(request);
  const chunks: Uint8Array<ArrayBuffer>[] = [];
  let size = 0;
  for await (const chunk of request.body ?? []) {
    size += chunk.length;
    if (size > maxBytes) throw inputTooLarge("body", "bytes", maxBytes);
    chunks.push(chunk);
  }
  return new Uint8Array(await new Blob(chunks).arrayBuffer());
}

async function readAll(request: Request): Promise<Uint8Array> {
  checkBodyUnused(request);
  return new Uint8Array(await request.arrayBuffer());
}

function parseBytes(bytes: Uint8Array): unknown {
  checkValueCount("body", bytes);
  const text = new TextDecoder().decode(bytes);
  return text === "" ? {} : parse(text);
}

/** Rejects unknown fields in an optional nested object. */
export function checkNestedObject(field: string, value: unknown, fields: readonly string[]): void {
  if (value === undefined) return;
  checkObject(field, value);
  checkFields(`${field}.`, value as object, fields);
}

function checkFields(prefix: string, value: object, fields: readonly string[]): void {
  for (const name of Object.keys(value)) {
    if (!fields.includes(name))
      throw invalid(`${prefix}${name}`, `unknown field; expected one of ${fields.join(", ")}`);
  }
}

/** Allows for the deepest valid state plus the request that wraps it. */
const maxDepth = 500;

function parse(text: string): unknown {
  if (jsonNestingDepth(text) > maxDepth) throw invalid("body", `is nested deeper than ${maxDepth} levels`);
  try {
    return JSON.parse(text);
  } catch {
    throw invalid("body", "is not JSON");
  }
}

/** Parses an optional query parameter. Throws `InvalidArgument` unless it is a non-negative integer. */
export function parseQueryInteger(field: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d{1,9}$/.test(text)) return Number(text);
  throw invalid(field, `must be a whole number from 0 to 999999999, got "${text.slice(0, 20)}"`);
}

export function parseQueryBoolean(field: string, text = "false"): boolean {
  if (text !== "true" && text !== "false") throw invalid(field, "must be true or false");
  return text === "true";
}

export function omitUndefined<T extends object>(fields: T): { [Key in keyof T]: Exclude<T[Key], undefined> } {
  const set = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(set) as { [Key in keyof T]: Exclude<T[Key], undefined> };
}
