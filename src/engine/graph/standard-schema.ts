/** Validation through the Standard Schema interface, and conversion through its JSON Schema extension. */
import { AgentmaticError, invalid } from "../../errors.ts";

/** Version 1 of https://standardschema.dev, which zod, valibot, arktype and other libraries implement. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => StandardResult<Output> | Promise<StandardResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
    /** Standard JSON Schema, which newer versions of the libraries have. */
    readonly jsonSchema?: { readonly input: (options: { readonly target: string }) => JsonSchema } | undefined;
  };
}

/** The result of Standard Schema validation: a value or a list of issues. */
export type StandardResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly StandardIssue[] };

/** One validation error from a Standard Schema. */
export interface StandardIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** A JSON Schema document. */
export type JsonSchema = Readonly<Record<string, unknown>>;

/** The maximum number of validation issues listed in one error. */
const maxIssues = 10;
/** The JSON Schema dialect of tool definitions (`LanguageModelV4FunctionTool.inputSchema`). */
const target = "draft-07";

/** Validates and parses input. Throws `InvalidArgument` with paths, such as `input.city: expected string`. */
export async function validate<Output>(schema: StandardSchema<unknown, Output>, value: unknown): Promise<Output> {
  return unwrapResult(await runValidation(schema, value, "input"), "input", "input") as Output;
}

/**
 * Validates a value and returns the parsed output, as a promise only if the schema is asynchronous.
 *
 * @param location Prefixes error messages, for example `input.messages`.
 * @throws `InvalidArgument` with the path in `details`.
 */
export function parseWithSchema(schema: StandardSchema, value: unknown, location: string): unknown {
  const result = runValidation(schema, value, location);
  return isThenable(result) ? unwrapAsyncResult(result, location) : unwrapResult(result, location);
}

async function unwrapAsyncResult(result: PromiseLike<StandardResult<unknown>>, location: string): Promise<unknown> {
  let done: StandardResult<unknown>;
  try {
    done = await result;
  } catch (thrown) {
    throw schemaThrew(location, thrown);
  }
  return unwrapResult(done, location);
}

function runValidation<Output>(
  schema: StandardSchema<unknown, Output>,
  value: unknown,
  location: string,
): StandardResult<Output> | PromiseLike<StandardResult<Output>> {
  try {
    return schema["~standard"].validate(value);
  } catch (thrown) {
    throw schemaThrew(location, thrown);
  }
}

function unwrapResult<Output>(result: StandardResult<Output>, location: string, field?: string): Output {
  if (typeof result !== "object" || result === null)
    throw schemaThrew(location, new TypeError("validate() returned no result"));
  if (result.issues === undefined) return result.value;
  if (result.issues.length === 0) throw invalid(location, "does not match its schema");
  const shown = result.issues
    .slice(0, maxIssues)
    .map((issue) => `${location}${formatIssuePath(issue)}: ${issue.message}`);
  const more = result.issues.length - shown.length;
  const message = [...shown, ...(more > 0 ? [`and ${more} more`] : [])].join("; ");
  const path = `${location.slice(location.lastIndexOf(": ") + 1).trimStart()}${formatIssuePath(result.issues[0]!)}`;
  throw new AgentmaticError("InvalidArgument", message, { details: { field: field ?? path, path } });
}

function schemaThrew(location: string, thrown: unknown): AgentmaticError {
  const { message } = AgentmaticError.from(thrown);
  return new AgentmaticError("InvalidArgument", `${location}: its schema threw: ${message}`, { cause: thrown });
}

export function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof (value as PromiseLike<T> | undefined)?.then === "function";
}

function formatIssuePath({ path = [] }: StandardIssue): string {
  let text = "";
  for (const segment of path) {
    const key = typeof segment === "object" ? segment.key : segment;
    text += typeof key === "number" ? `[${key}]` : `.${String(key)}`;
  }
  return text;
}

/** Converts the schema's input type to JSON Schema. Throws `InvalidArgument` for `field` if the library cannot. */
export function jsonSchemaOf(schema: StandardSchema, field: string): JsonSchema {
  const { jsonSchema, vendor } = schema["~standard"];
  if (typeof jsonSchema?.input !== "function") {
    throw invalid(field, `is required: this ${vendor} schema cannot be converted to JSON Schema`);
  }
  try {
    return jsonSchema.input({ target });
  } catch (thrown) {
    const { message } = AgentmaticError.from(thrown);
    throw invalid(field, `is required: ${vendor} failed to convert this schema to JSON Schema (${message})`);
  }
}

export function isStandardSchema(value: unknown): value is StandardSchema {
  if ((typeof value !== "object" && typeof value !== "function") || value === null) return false;
  const standard = (value as Partial<StandardSchema>)["~standard"];
  return standard?.version === 1 && typeof standard.validate === "function";
}
