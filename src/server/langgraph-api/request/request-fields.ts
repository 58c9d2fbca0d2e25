/** Typed access to a request's JSON. Null means absent, and unknown fields are ignored, because newer SDKs add some. */

import { invalid } from "../../../errors.ts";
import { checkCount, checkOneOf, isObject } from "../../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import { maxTtlMs } from "../../../run/store/thread-record.ts";
import { readJson } from "../../http/request-body.ts";
import { unsupported } from "./api-errors.ts";

const maxIds = 1_000;

/** Every getter throws `InvalidArgument` for a value of another type. */
export class RequestFields {
  readonly json: JsonObject;
  readonly #prefix: string;

  constructor(json: unknown, path = "") {
    if (!isObject(json)) throw invalid(path || "body", "must be a JSON object");
    this.json = json as JsonObject;
    this.#prefix = path && `${path}.`;
  }

  value(name: string): Json | undefined {
    return this.json[name] ?? undefined;
  }

  string(name: string): string | undefined {
    return this.#typed(name, "a string", (value) => typeof value === "string");
  }

  requiredString(name: string): string {
    const value = this.string(name);
    if (!value) throw invalid(this.#prefix + name, "is required");
    return value;
  }

  /** A single string counts as a list of one. */
  strings(name: string): string[] | undefined {
    const isValid = (value: unknown) => [value].flat().every((item) => typeof item === "string");
    const value = this.#typed<string | string[]>(name, "a list of strings", isValid);
    return typeof value === "string" ? [value] : value;
  }

  ids(name: string): string[] | undefined {
    const ids = this.strings(name);
    if (ids && ids.length > maxIds)
      throw invalid(this.#prefix + name, `must have at most ${maxIds} IDs, got ${ids.length}`);
    return ids && [...new Set(ids)];
  }

  oneOf<const Name extends string>(name: string, allowed: readonly Name[]): Name | undefined {
    checkOneOf(this.#prefix + name, this.value(name), allowed);
    return this.value(name) as Name | undefined;
  }

  boolean(name: string): boolean | undefined {
    return this.#typed(name, "true or false", (value) => typeof value === "boolean");
  }

  number(name: string): number | undefined {
    return this.#typed(name, "a number of at least 0", (value) => typeof value === "number" && value >= 0);
  }

  minutesAsMs(name: string): number | undefined {
    const isValid = (value: unknown) => typeof value === "number" && value > 0 && value * 60_000 <= maxTtlMs;
    const minutes = this.#typed<number>(name, "a positive number of minutes, up to 100 years", isValid);
    return minutes && Math.ceil(minutes * 60_000);
  }

  /** A time without an offset is in UTC, whatever the replica's time zone. */
  timestampMs(name: string): number | undefined {
    const text = this.string(name);
    if (text === undefined) return undefined;
    const atMs = Date.parse(/[T ][\d:.]+$/.test(text) ? `${text}Z` : text);
    if (/^\d{4}-/.test(text) && atMs >= 0) return atMs;
    throw invalid(this.#prefix + name, 'must be a time such as "2030-01-31T12:00:00Z"');
  }

  integer(name: string, min = 0, max: number = Number.MAX_SAFE_INTEGER): number | undefined {
    const value = this.number(name);
    if (value !== undefined) checkCount(this.#prefix + name, value, min, max);
    return value;
  }

  object(name: string): JsonObject | undefined {
    return this.#typed(name, "an object", isObject);
  }

  list(name: string): readonly Json[] | undefined {
    return this.#typed(name, "a list", Array.isArray);
  }

  nested(name: string): RequestFields {
    return new RequestFields(this.value(name) ?? {}, this.#prefix + name);
  }

  nestedList(name: string): RequestFields[] {
    return (this.list(name) ?? []).map((item, index) => new RequestFields(item, `${this.#prefix}${name}[${index}]`));
  }

  /** Throws `Unsupported` if the field is set. */
  forbid(name: string, alternative: string): void {
    if (this.value(name) !== undefined) throw unsupported(this.#prefix + name, alternative);
  }

  #typed<T>(name: string, expected: string, isValid: (value: unknown) => boolean): T | undefined {
    const value = this.value(name);
    if (value !== undefined && !isValid(value)) throw invalid(this.#prefix + name, `must be ${expected}`);
    return value as T | undefined;
  }
}

export async function readFields(request: Request): Promise<RequestFields> {
  return new RequestFields(await readJson(request));
}

/** The SDK writes numbers, booleans and some lists as JSON, and other lists as repeated parameters. */
export function readQuery(request: Request): RequestFields {
  const { searchParams } = new URL(request.url);
  const entries = [...searchParams.keys()].map((name) => {
    // The Python SDK sends unset options as empty values.
    const values = searchParams.getAll(name).filter((value) => value !== "");
    return [name, values.length > 1 ? values : parseParameter(values[0] ?? "null")];
  });
  return new RequestFields(Object.fromEntries(entries));
}

function parseParameter(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}
