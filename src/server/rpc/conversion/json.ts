/** Converts JSON to and from `google.protobuf.Value`. Non-JSON values are rejected, never dropped or coerced. */
import type { JsonObject } from "@bufbuild/protobuf";
import type { Value } from "@bufbuild/protobuf/wkt";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { isPlainObject } from "../../../run/request/field-validators.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { maxJsonDepth } from "../../../run/request/measure-json.ts";

/** Throws `StateNotSerializable`, naming the path below `path`, for anything that is not a JSON value. */
export function jsonToWire(path: string, value: unknown, depth = 0): Value {
  if (depth > maxJsonDepth) throw notSerializableError(path, `is nested deeper than ${maxJsonDepth} levels`);
  if (value === null) return wire({ case: "nullValue", value: 0 });
  if (typeof value === "boolean") return wire({ case: "boolValue", value });
  if (typeof value === "string") return wire({ case: "stringValue", value });
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw notSerializableError(path, `is ${value}, which JSON cannot represent`);
    return wire({ case: "numberValue", value });
  }
  if (Array.isArray(value)) {
    const values = Array.from(value, (item, index) => jsonToWire(`${path}[${index}]`, item, depth + 1));
    return wire({ case: "listValue", value: { $typeName: "google.protobuf.ListValue", values } });
  }
  if (!isPlainObject(value)) throw notSerializableError(path, `is ${describe(value)}, which JSON cannot represent`);
  const fields = Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, jsonToWire(`${path}.${key}`, item, depth + 1)]),
  );
  return wire({ case: "structValue", value: { $typeName: "google.protobuf.Struct", fields } });
}

/** For fields that are a google.protobuf.Struct: messages have them as plain objects. Throws as `jsonToWire` does. */
export function objectToWire(path: string, value: Readonly<Record<string, unknown>>): JsonObject {
  jsonToWire(path, value);
  return value as JsonObject;
}

/** Throws `InvalidArgument`, naming the path below `path`, for a value that is not set or not finite. */
export function jsonFromWire(path: string, value: Value, depth = 0): Json {
  if (depth > maxJsonDepth) throw invalid(path, `is nested deeper than ${maxJsonDepth} levels`);
  const { kind } = value;
  switch (kind.case) {
    case "nullValue":
      return null;
    case "boolValue":
    case "stringValue":
      return kind.value;
    case "numberValue":
      if (!Number.isFinite(kind.value)) throw invalid(path, `is ${kind.value}, which JSON cannot represent`);
      return kind.value;
    case "listValue":
      return kind.value.values.map((item, index) => jsonFromWire(`${path}[${index}]`, item, depth + 1));
    case "structValue":
      return Object.fromEntries(
        Object.entries(kind.value.fields).map(([key, item]) => [key, jsonFromWire(`${path}.${key}`, item, depth + 1)]),
      );
    case undefined:
      throw invalid(path, "is a google.protobuf.Value with no kind set");
  }
}

/** Builds the message as an object literal, because `create` would copy every list and map again. */
function wire(kind: Value["kind"]): Value {
  return { $typeName: "google.protobuf.Value", kind };
}

function describe(value: unknown): string {
  if (typeof value !== "object" || value === null) return typeof value;
  return value.constructor?.name ?? "an object";
}

function notSerializableError(path: string, problem: string): AgentmaticError {
  return new AgentmaticError("StateNotSerializable", `${path} ${problem}`, { details: { path } });
}
