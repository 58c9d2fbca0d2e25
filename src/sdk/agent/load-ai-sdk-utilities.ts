/** Loads the AI SDK's utilities on first use. They import zod, which would slow down the start of every application. */
import type { FlexibleSchema } from "@ai-sdk/provider-utils";
import type { JsonSchema, StandardSchema } from "../../engine/graph/standard-schema.ts";

export function loadSdkUtilities(): Promise<typeof import("@ai-sdk/provider-utils")> {
  return import("@ai-sdk/provider-utils");
}

/** Zod 3 and Zod Mini implement Standard Schema, but not its JSON Schema extension. */
export function needsSdkConversion({ "~standard": { vendor, jsonSchema } }: StandardSchema): boolean {
  return vendor === "zod" && jsonSchema === undefined;
}

/** Converts any schema that the AI SDK accepts to JSON Schema. */
export async function convertSchemaWithSdk(schema: unknown): Promise<JsonSchema> {
  const { asSchema } = await loadSdkUtilities();
  return (await asSchema(schema as FlexibleSchema).jsonSchema) as JsonSchema;
}
