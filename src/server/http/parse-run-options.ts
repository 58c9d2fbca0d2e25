/** Reads the run options and the caller's context that several routes accept. */
import type { Context } from "hono";
import type { NewRunOptions, RunsApi, SubmitRequest } from "../../run/api/runs-api.ts";
import { type DeliveryOptions, pickDelivery } from "../../run/events/delivery-options.ts";
import { ownerFields } from "../../run/owner.ts";
import { checkOneOf } from "../../run/request/field-validators.ts";
import type { CallerContext } from "../../run/request/normalize-run-context.ts";
import { contextFieldNames } from "../../run/request/normalize-run-context.ts";
import { runOptionNames, runSettingNames } from "../../run/request/run-options.ts";
import { traceOf } from "../../run/request/trace-context.ts";
import { checkNestedObject } from "./request-body.ts";

/** The Hono environment of the app that `createRunsApp` returns. */
export interface RunsEnv {
  /** `shutdown` aborts with `Unavailable` when the server ends its calls. */
  Bindings: { shutdown?: AbortSignal };
  /** `runs` is confined to the tenant that `known` names. */
  Variables: { known: CallerContext; query: URLSearchParams; runs: Required<RunsApi> };
}

export type RunsContext = Context<RunsEnv>;

export const optionFields: readonly (keyof NewRunOptions)[] = [
  "runId",
  "version",
  "context",
  "whenBusy",
  "settings",
  "timeout",
  ...runOptionNames,
];

export const submitFields: readonly (keyof SubmitRequest)[] = [
  "graph",
  "threadId",
  "input",
  "checkpointId",
  "startAt",
  "delayMs",
  ...optionFields,
];

/** Returns the route's query parameters that have one value. */
export function queryOf(c: RunsContext): Partial<Record<string, string>> {
  return Object.fromEntries(c.get("query"));
}

/** Returns the values of a repeatable query parameter, or undefined if it is absent. */
export function queryValues(c: RunsContext, name: string): string[] | undefined {
  const values = c.get("query").getAll(name);
  return values.length > 0 ? values : undefined;
}

export function parseDelivery(c: RunsContext): DeliveryOptions {
  const { output } = queryOf(c);
  checkOneOf("output", output, ["true", "false"]);
  const compact = isCompact(c);
  return pickDelivery({ output: output === undefined ? !compact : output === "true", mergeTokens: compact });
}

export function isCompact(c: RunsContext): boolean {
  const { format } = queryOf(c);
  checkOneOf("format", format, ["full", "compact"]);
  return format === "compact";
}

/** Rejects unknown fields, because a misspelled `residency` would silently leave the run unrestricted. */
export function checkOptions({ context, settings }: Partial<NewRunOptions>, prefix = ""): void {
  checkNestedObject(`${prefix}context`, context, contextFieldNames);
  checkNestedObject(`${prefix}settings`, settings, runSettingNames);
}

export function withContext<Body extends Partial<NewRunOptions>>(c: RunsContext, body: Body): Body {
  checkOptions(body);
  const trace = traceOf(c.req.raw.headers);
  return { ...body, context: { ...(trace ? { trace } : {}), ...body.context, ...c.get("known") } };
}

export function resolveContext(c: RunsContext, requested: CallerContext | undefined): CallerContext {
  checkNestedObject("context", requested, [...ownerFields, "residency"]);
  return { ...requested, ...c.get("known") };
}
