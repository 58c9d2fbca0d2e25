/** Differential test: `checkRequest` must agree with protovalidate when both are given the same field limits. */
import {
  create,
  createFileRegistry,
  type DescField,
  type DescFile,
  type DescMessage,
  fromBinary,
  type Message,
  setExtension,
  toBinary,
} from "@bufbuild/protobuf";
import {
  type DescriptorProto,
  FieldOptionsSchema,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FileDescriptorSetSchema,
} from "@bufbuild/protobuf/wkt";
import { createValidator } from "@bufbuild/protovalidate";
import * as rules from "@bufbuild/protovalidate/gen/buf/validate/validate_pb.js";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { PeerService } from "../../../../src/server/rpc/gen/agentmatic/v1/raft_pb.ts";
import { RunService } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { WorkerService } from "../../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import {
  checkRequest,
  fieldLimits,
  maxItemLength,
  openEnums,
} from "../../../../src/server/rpc/limits/request-field-limits.ts";

const services = [RunService, WorkerService, PeerService];
/** Longer samples take seconds to build and exercise no further code. */
const maxSampleLength = 100_000;

const registry = createAnnotatedRegistry(services.map(({ file }) => file));
const validator = createValidator({ registry });

/** Copies the proto files, adding a protovalidate rule to each field that has a limit. */
function createAnnotatedRegistry(files: readonly DescFile[]) {
  const all = new Map<string, FileDescriptorProto>();
  const add = ({ proto, dependencies }: DescFile) => {
    if (all.has(proto.name)) return;
    dependencies.forEach(add);
    const copy = fromBinary(FileDescriptorProtoSchema, toBinary(FileDescriptorProtoSchema, proto));
    if (proto.name.startsWith("agentmatic/")) copy.messageType.forEach(annotate);
    all.set(proto.name, copy);
  };
  for (const file of [...files, rules.file_buf_validate_validate]) add(file);
  return createFileRegistry(create(FileDescriptorSetSchema, { file: [...all.values()] }));
}

function annotate(message: DescriptorProto): void {
  for (const field of message.field) {
    const rule = ruleOf(message, field);
    if (!rule) continue;
    field.options ??= create(FieldOptionsSchema);
    setExtension(field.options, rules.field, create(rules.FieldRulesSchema, { type: rule }));
  }
}

function ruleOf(
  { nestedType }: DescriptorProto,
  field: DescriptorProto["field"][number],
): rules.FieldRules["type"] | undefined {
  const max = BigInt(fieldLimits[field.name] ?? 0);
  const isMap = nestedType.some(({ name, options }) => options?.mapEntry && field.typeName.endsWith(`.${name}`));
  if (isMap) return { case: "map", value: create(rules.MapRulesSchema, { maxPairs: max }) };
  const item = valueRule(field, field.label === 3 ? BigInt(maxItemLength) : max);
  if (field.label !== 3) return item;
  const items = item && create(rules.FieldRulesSchema, { type: item });
  return { case: "repeated", value: create(rules.RepeatedRulesSchema, { maxItems: max, ...(items ? { items } : {}) }) };
}

function valueRule(field: DescriptorProto["field"][number], maxLen: bigint): rules.FieldRules["type"] | undefined {
  if (field.type === 9) return { case: "string", value: create(rules.StringRulesSchema, { maxLen }) };
  if (field.type === 12) return { case: "bytes", value: create(rules.BytesRulesSchema, { maxLen }) };
  if (field.type !== 14 || openEnums.has(field.typeName.slice(1))) return undefined;
  return { case: "enum", value: create(rules.EnumRulesSchema, { definedOnly: true }) };
}

function messagesIn(desc: DescMessage, found: Set<DescMessage> = new Set()): Set<DescMessage> {
  if (found.has(desc) || !desc.typeName.startsWith("agentmatic.")) return found;
  found.add(desc);
  for (const field of desc.fields) if (field.message) messagesIn(field.message, found);
  return found;
}

/** Returns values at the field's limit and just over it. */
function boundaryValues(field: DescField): readonly unknown[] {
  const max = fieldLimits[field.name] ?? 0;
  const text = (length: number) => "x".repeat(length);
  const numbers = [0, 1, 99];
  switch (field.fieldKind) {
    case "scalar":
      if (field.scalar === 9 && max <= maxSampleLength) return [text(max), text(max + 1)];
      return field.scalar === 12 && max <= maxSampleLength ? [new Uint8Array(max), new Uint8Array(max + 1)] : [];
    case "enum":
      return numbers;
    case "list": {
      const items =
        field.listKind === "scalar" && field.scalar === 9 ? [[text(maxItemLength)], [text(maxItemLength + 1)]] : [];
      if (field.listKind === "enum") items.push(...numbers.map((number) => [number] as never[]));
      const item = field.listKind === "message" ? create(field.message) : field.listKind === "enum" ? 1 : "";
      const lengths = max <= 1_000 && (field.listKind !== "scalar" || field.scalar === 9) ? [max, max + 1] : [];
      return [...items, ...lengths.map((length) => Array(length).fill(item))];
    }
    default:
      return [];
  }
}

/** Returns the rejected field, or "" if the message is valid. */
function fieldRejectedByCheckRequest(desc: DescMessage, message: Message): string {
  try {
    checkRequest(desc, message);
    return "";
  } catch (thrown) {
    return /^\w+/.exec(String(AgentmaticError.from(thrown).details.field))![0];
  }
}

function fieldRejectedByProtovalidate(desc: DescMessage, message: Message): string {
  const same = registry.getMessage(desc.typeName)!;
  const { kind, error } = validator.validate(same, fromBinary(same, toBinary(desc, message)));
  if (kind === "valid") return "";
  expect(kind, String(error)).toBe("invalid");
  return /^ValidationError: (\w+)/.exec(String(error))![1]!;
}

test("rejects the same fields as protovalidate", () => {
  const inputs = services.flatMap(({ methods }) => methods.map(({ input }) => input));
  const messages = new Set(inputs.flatMap((input) => [...messagesIn(input)]));
  const counts = { passed: 0, rejected: 0 };
  for (const desc of messages) {
    for (const field of desc.fields) {
      for (const value of boundaryValues(field)) {
        const { oneof, localName } = field;
        const given = { [oneof?.localName ?? localName]: oneof ? { case: localName, value } : value };
        const message = create(desc, given);
        const rejected = fieldRejectedByCheckRequest(desc, message);
        expect(rejected, `${field}`).toBe(fieldRejectedByProtovalidate(desc, message));
        counts[rejected === "" ? "passed" : "rejected"]++;
      }
    }
  }
  expect(counts.passed).toBeGreaterThan(50);
  expect(counts.rejected).toBeGreaterThan(50);
});
