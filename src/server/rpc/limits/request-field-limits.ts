/**
 * Size limits for request fields, enforced by `checkRequest`. `test/integration/rpc/wire/request-field-limits.test.ts` fails if a field in `proto/`
 * has no limit. The limits are a table because protovalidate's interpreter is slower and would enlarge edge bundles, and its
 * annotations would burden generated clients.
 *
 * Responses are limited only in total size, so that a long error message cannot block a run's result.
 */
import { type DescEnum, type DescField, type DescMessage, type MessageShape, ScalarType } from "@bufbuild/protobuf";
import { invalid } from "../../../errors.ts";
import { maxNameLength } from "../../../run/request/field-validators.ts";

/** Allows for a 16 MiB encoded value plus the rest of its message. */
export const maxMessageBytes: number = 18 * 1024 * 1024;

/** The length limit for each string in a list. */
export const maxItemLength: number = maxNameLength;
/** The length limit for composite names and server-issued cursors. */
const maxPathLength = 65_536;
const maxHeaderLength = 8_192;
/** Item limits for user-written lists and for machine-generated lists. */
const maxShortList = 1_000;
const maxLongList = 100_000;

/** The maximum characters, bytes or items for each field name, in any message. */
export const fieldLimits: Readonly<Record<string, number>> = {
  ...limitFields(
    maxNameLength,
    "as_node",
    "call_id",
    "caller",
    "user",
    "checkpoint_id",
    "coordinator_id",
    "coordinator_region",
    "correlation_id",
    "cron",
    "disk",
    "durability",
    "keep_stopped_text",
  ),
  ...limitFields(
    maxNameLength,
    "from_checkpoint_id",
    "graph",
    "id",
    "key",
    "kind",
    "last_run_id",
    "name",
    "new_thread_id",
  ),
  ...limitFields(
    maxNameLength,
    "package_version",
    "priority",
    "region",
    "regions",
    "run_id",
    "overlap",
    "schedule_id",
    "thread_id",
    "time_zone",
  ),
  ...limitFields(maxNameLength, "limit_line", "signal_name", "traceparent", "version", "zone"),
  ...limitFields(
    maxNameLength,
    "confirm",
    "siblings",
    "search",
    "idempotency_key",
    "if_exists",
    "memory_scope",
    "tenant",
  ),
  ...limitFields(maxNameLength, "action", "error_group", "holds_line", "until", "waits_in_line"),
  ...limitFields(maxShortList, "extra_embeddings", "metadata_text", "zones", "namespace", "prefix", "suffix"),
  ...limitFields(maxLongList, "embedding"),
  ...limitFields(maxHeaderLength, "address", "baggage", "problem", "tracestate", "webhook"),
  ...limitFields(maxPathLength, "after", "before", "cluster", "context", "ns"),
  ...limitFields(
    maxShortList,
    "events",
    "statuses",
    "waiting_for",
    "steps",
    "voters",
    "outgoing",
    "learners",
    "learners_next",
  ),
  ...limitFields(
    maxLongList,
    "entries",
    "frames",
    "graphs",
    "interrupt_after",
    "interrupt_before",
    "loads",
    "messages",
    "questions",
  ),
  ...limitFields(maxMessageBytes, "data", "input", "encoded", "settings"),
};

function limitFields(limit: number, ...fields: readonly string[]): Readonly<Record<string, number>> {
  return Object.fromEntries(fields.map((field) => [field, limit]));
}

/** Enums whose unknown values are ignored, because newer versions may add to them. */
export const openEnums: ReadonlySet<string> = new Set(["agentmatic.v1.EventKind"]);

type Fields = Readonly<Record<string, unknown>>;
type Check = (message: Fields, prefix: string) => void;

const checks = new Map<DescMessage, readonly Check[]>();

/** Throws `InvalidArgument` if a field exceeds its limit or has an unknown enum value. */
export function checkRequest<Desc extends DescMessage>(desc: Desc, message: MessageShape<Desc>): void {
  check(desc, message as unknown as Fields, "");
}

function check(desc: DescMessage, message: Fields, prefix: string): void {
  let known = checks.get(desc);
  if (!known) {
    known = desc.fields.flatMap((field) => checkOf(field) ?? []);
    checks.set(desc, known);
  }
  for (const checkField of known) checkField(message, prefix);
}

function checkOf(field: DescField): Check | undefined {
  const checkValue = valueCheckOf(field);
  if (!checkValue) return undefined;
  const { localName, name: fieldName, oneof } = field;
  if (!oneof) {
    return (message, prefix) => {
      const value = message[localName];
      if (value !== undefined) checkValue(value, prefix + fieldName);
    };
  }
  return (message, prefix) => {
    const { case: set, value } = message[oneof.localName] as { case?: string; value?: unknown };
    if (set === localName) checkValue(value, prefix + fieldName);
  };
}

type ValueCheck = (value: unknown, field: string) => void;

function valueCheckOf(field: DescField): ValueCheck | undefined {
  const max = fieldLimits[field.name] ?? maxMessageBytes;
  const checkLength: ValueCheck = (value, path) => {
    const { length } = value as ArrayLike<unknown>;
    if (length > max) throw invalid(path, `has a length of ${length}, which exceeds the limit of ${max}`);
  };
  switch (field.fieldKind) {
    case "scalar":
      return isSized(field) ? checkLength : undefined;
    case "enum":
      return enumCheck(field.enum);
    case "message":
      return messageCheck(field.message);
    case "list": {
      const item = itemCheckOf(field);
      return (value, path) => {
        checkLength(value, path);
        if (item)
          for (const [index, element] of (value as readonly unknown[]).entries()) item(element, `${path}[${index}]`);
      };
    }
    case "map":
      return (value, path) => checkLength(Object.keys(value as object), path);
  }
}

function itemCheckOf(field: DescField & { readonly fieldKind: "list" }): ValueCheck | undefined {
  if (field.listKind === "enum") return enumCheck(field.enum);
  if (field.listKind === "message") return messageCheck(field.message);
  if (!isSized(field)) return undefined;
  return (value, path) => {
    const { length } = value as ArrayLike<unknown>;
    if (length > maxItemLength)
      throw invalid(path, `has a length of ${length}, which exceeds the limit of ${maxItemLength}`);
  };
}

/** Returns true for `string` and `bytes` fields. */
export function isSized(field: DescField): boolean {
  return field.scalar === ScalarType.STRING || field.scalar === ScalarType.BYTES;
}

function enumCheck(desc: DescEnum): ValueCheck | undefined {
  if (openEnums.has(desc.typeName)) return undefined;
  return (value, path) => {
    if (desc.value[value as number] === undefined) throw invalid(path, `has the unknown value ${value}`);
  };
}

/** Skips well-known types, because JSON values are limited when they are converted. */
function messageCheck(desc: DescMessage): ValueCheck | undefined {
  if (!desc.typeName.startsWith("agentmatic.")) return undefined;
  return (value, path) => check(desc, value as Fields, `${path}.`);
}
