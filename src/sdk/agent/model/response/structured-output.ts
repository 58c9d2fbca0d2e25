/** Structured output: parses an agent's final answer and validates it against a schema. */
import type { JSONSchema7, LanguageModelV4CallOptions } from "@ai-sdk/provider";
import {
  isStandardSchema,
  type JsonSchema,
  jsonSchemaOf,
  parseWithSchema,
  type StandardSchema,
} from "../../../../engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../../../errors.ts";
import { convertSchemaWithSdk, needsSdkConversion } from "../../load-ai-sdk-utilities.ts";

type Format = Pick<LanguageModelV4CallOptions, "responseFormat">;

export interface StructuredOutput {
  /** The response format to request from the model. */
  readonly format: Format | Promise<Format>;
  /** Returns the parsed value, or a description of why the text is invalid. */
  readonly read: (text: string) => Promise<{ readonly value: unknown } | { readonly problem: string }>;
}

/** Models without a JSON mode often wrap their output in a Markdown code fence. */
const codeFence = /^```(?:json)?\s*\n([\s\S]*)\n```$/;

/** Builds the response format and parser for a schema. Throws `InvalidArgument` if the schema is unusable. */
export function createStructuredOutput(schema: StandardSchema, jsonSchema?: JsonSchema): StructuredOutput {
  if (!isStandardSchema(schema)) throw invalid("output", "must be a Standard Schema, such as z.object({ … })");
  const isDeferred = jsonSchema === undefined && needsSdkConversion(schema);
  const format = isDeferred ? undefined : toFormat(jsonSchema ?? jsonSchemaOf(schema, "outputJsonSchema"));
  return {
    get format() {
      return format ?? convertSchemaWithSdk(schema).then(toFormat);
    },
    read: async (text) => {
      try {
        return { value: await parseWithSchema(schema, parseJson(text), "output") };
      } catch (thrown) {
        return { problem: AgentmaticError.from(thrown).message };
      }
    },
  };
}

function toFormat(schema: JsonSchema): Format {
  if (typeof schema !== "object" || schema === null) throw invalid("outputJsonSchema", "must be an object");
  return { responseFormat: { type: "json", schema: toStrictSchema(schema) as JSONSchema7 } };
}

function parseJson(text: string): unknown {
  const trimmed = text.trim();
  try {
    return JSON.parse(codeFence.exec(trimmed)?.[1] ?? trimmed);
  } catch (thrown) {
    throw invalid("output", `is not JSON: ${AgentmaticError.from(thrown).message}`);
  }
}

/** Adds `additionalProperties: false` to object schemas, which providers require in strict mode. */
function toStrictSchema(schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(toStrictSchema);
  if (typeof schema !== "object" || schema === null) return schema;
  const fields = Object.entries(schema).map(([key, value]) => {
    if (literalKeywords.has(key)) return [key, value];
    return [key, schemaMapKeywords.has(key) ? toStrictSchemas(value) : toStrictSchema(value)];
  });
  const copy = Object.fromEntries(fields) as Record<string, unknown>;
  return copy.type === "object" && "properties" in copy && copy.additionalProperties === undefined
    ? { ...copy, additionalProperties: false }
    : copy;
}

function toStrictSchemas(schemas: unknown): unknown {
  if (typeof schemas !== "object" || schemas === null) return schemas;
  return Object.fromEntries(Object.entries(schemas).map(([name, schema]) => [name, toStrictSchema(schema)]));
}

/** Keywords that map names to schemas. Those names must not be treated as keywords. */
const schemaMapKeywords: ReadonlySet<string> = new Set(["properties", "patternProperties", "$defs", "definitions"]);
/** Keywords that contain literal values rather than schemas. */
const literalKeywords: ReadonlySet<string> = new Set(["enum", "const", "default", "examples"]);
