/** Parses command-line arguments that hold JSON. */
import { readTextFile, standardInput } from "../../../adapters/host/config/read-text-file.ts";
import { invalid } from "../../../src/errors.ts";
import { checkMetadata } from "../../../src/run/request/check-metadata.ts";
import { checkObject } from "../../../src/run/request/field-validators.ts";
import type { Json, JsonObject } from "../../../src/run/request/json-types.ts";
import { locateJsonError } from "../../settings/locate-json-error.ts";

/** Parses JSON text, the file in `@FILE`, or stdin for `@-`. Throws `InvalidArgument` that names the option. */
export function parseJson(field: string, text: string): Json {
  const file = text.startsWith("@") ? text.slice(1) : undefined;
  const json = file === undefined ? text.trim() : readTextFile(file === "-" ? standardInput : file, field);
  if (json.trim() === "") throw invalid(field, `${text || "the value"} is empty; it must hold JSON`);
  try {
    return JSON.parse(json, (_, value, parsed?: { source?: string }) => checkExact(field, value, parsed?.source));
  } catch (thrown) {
    if (!(thrown instanceof SyntaxError)) throw thrown;
    const isBareText = file === undefined && !/^["[{]/.test(json);
    if (isBareText) throw invalid(field, `${text} is not JSON; a string needs its own quotes, as in '"yes"'`);
    throw invalid(field, `${text} is not JSON at ${locateJsonError(json)}`);
  }
}

/** A number has 53 bits, so a rounded 64-bit ID would name another record. */
function checkExact(field: string, value: unknown, source = ""): unknown {
  if (typeof value !== "number") return value;
  if (/^-?\d+$/.test(source) ? Number.isSafeInteger(value) : Number.isFinite(value)) return value;
  throw invalid(field, `${source} is too large for a number and would be rounded; write it as a string, "${source}"`);
}

export function parseJsonObject(field: string, text: string): JsonObject {
  const value = parseJson(field, text);
  checkObject(field, value);
  return value as JsonObject;
}

export function parseMetadata(text: string): JsonObject {
  const metadata = parseJson("--metadata", text);
  checkMetadata(metadata);
  return metadata;
}
