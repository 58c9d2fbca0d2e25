/**
 * Says what a personal export shows of each record. Every function lists the fields that it allows, so that a field which is
 * added to a record stays out of exports until someone decides otherwise.
 */

import { systemPorts } from "../../../ports.ts";
import type { ScheduleView } from "../../../run/api/runs-api.ts";
import { tenantPrefixOf } from "../../../run/data-subject.ts";
import { type Owned, ownerOf } from "../../../run/owner.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { hostedUpdateKey } from "../../../run/request/hosted-update-key.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { documentName } from "../../../run/store/collections.ts";
import { readDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import { langgraphTenant } from "../../../run/store/langgraph-thread-ids.ts";
import { decodeThreadRecord } from "../../../run/store/thread-record.ts";
import { readProperty } from "../../../util/read-property.ts";
import { valueToJson } from "../../checkpoint/codec/to-lossy-json.ts";
import { ownersOf, withAuthenticatedUser } from "../../checkpoint/erasure/callers-for-erasure.ts";
import { readCron } from "../../long-term-store/item-owners.ts";
import { decodeItemRecord, isPlaceholder } from "../../long-term-store/item-record.ts";
import { decodeChildDocument, logKeyPrefix } from "../../waits/children/child-documents.ts";
import { ChildLog } from "../../waits/children/child-log.ts";
import type { ChildExtras, Payload } from "../../waits/children/child-log-entries.ts";
import type { StoredMessage } from "../../waits/messages/stored-messages.ts";
import { decodeResumeAlias } from "../../waits/resumes/resume-aliases.ts";
import type { ExportReader } from "./collection-policy.ts";

export function exportRun({ spec, state }: RunRecord, reader: ExportReader): object {
  const { graph, input, settings, metadata, createdAtMs } = spec;
  const showContext = (context: unknown) => reader.showContext(ownersOf(spec), context);
  const { error } = state.outcome ?? {};
  return {
    ...pick(spec, "runId", "kind", "correlationId"),
    graph: graph.name,
    status: state.status,
    createdAt: new Date(createdAtMs),
    ...ownerOf(spec),
    input: spec.kind === "update" ? exportUpdate(valueToJson(input), showContext) : valueToJson(input),
    settings: settings && showContext(valueToJson(settings)),
    metadata: metadata && JSON.parse(metadata),
    error: error && pick(error, "code", "message"),
  };
}

/** A hosted graph's state update carries its caller's `configurable`. */
function exportUpdate(request: unknown, showContext: (context: unknown) => unknown): unknown {
  const wire = readProperty(readProperty(request, "values"), hostedUpdateKey);
  if (wire === undefined) return request;
  const update = parseWireValue(wire);
  return { ...pick(update, "values", "asNode"), configurable: showContext(readProperty(update, "configurable")) };
}

/** Parses the `[type, text]` pair in which `fromLangGraph` sends a value. Returns any other value as it is. */
export function parseWireValue(value: unknown): unknown {
  if (!Array.isArray(value) || value.length !== 2 || value[0] !== "json") return value;
  try {
    return JSON.parse(value[1]);
  } catch {
    return value;
  }
}

export function exportSchedule(document: StoredDocument, reader: ExportReader): object {
  const schedule = readDocument(document).value as Partial<ScheduleView> | undefined;
  const { context = {}, settings, webhook } = schedule?.run ?? {};
  return {
    ...pick(schedule, "scheduleId", "cron", "timeZone", "atMs", "untilMs", "nextMs", "lastRunId", "problem"),
    ...pick(schedule, "overlap", "skippedMs", "isPaused"),
    run: {
      ...pick(schedule?.run, "graph", "threadId", "input", "encoded", "metadata"),
      context: { ...ownerOf(context), ...pick(context, "correlationId", "residency") },
      settings: reader.showContext([withAuthenticatedUser(context, settings?.context)], settings),
      webhook: reader.showUrl(webhook),
    },
  };
}

export function exportItem(document: StoredDocument, reader: ExportReader): object | undefined {
  const record = decodeItemRecord(document);
  if (isPlaceholder(record)) return undefined;
  const { item } = record;
  const fields = pick(item, "namespace", "key", "value", "createdAtMs", "updatedAtMs", "expiresAtMs");
  if (tenantPrefixOf(documentName(document.key)) !== langgraphTenant) return fields;
  // The LangGraph API keeps its crons and assistants as items. Their config is that of the last writer.
  const exportConfig = (source: unknown, writer: Owned) => ({
    config: reader.showContext([writer], readProperty(source, "config")),
    context: reader.showContext([writer], readProperty(source, "context")),
  });
  const cron = readCron(document.key, record);
  if (cron) {
    const { payload } = item.value;
    const value = {
      ...pick(item.value, "cron_id", "assistant_id", "thread_id", "user_id", "metadata", "created_at", "updated_at"),
      payload: {
        ...pick(payload, "schedule", "timezone", "end_time", "enabled", "input", "metadata"),
        ...exportConfig(payload, record.user || !cron.user ? record : { tenant: cron.tenant, user: cron.user }),
        webhook: reader.showUrl(readProperty(payload, "webhook")),
      },
    };
    return { ...fields, value };
  }
  const { current, versions } = item.value;
  if (item.namespace[0] !== "assistants" || !Array.isArray(versions)) return fields;
  const exportAssistant = (version: unknown) => ({
    ...pick(version, "assistant_id", "graph_id", "name", "description", "metadata", "version", "created_at"),
    ...exportConfig(version, record),
  });
  return { ...fields, value: { current: exportAssistant(current), versions: versions.map(exportAssistant) } };
}

export function exportWebhook(document: StoredDocument, reader: ExportReader): object {
  const { value } = readDocument(document);
  return { ...pick(value, "runId", "createdAtMs", "tries"), url: reader.showUrl(readProperty(value, "url")) };
}

export function exportMessage(message: StoredMessage): object {
  if (message.type === "signal") {
    const { input, settings, metadata } = message.submission ?? {};
    const submission = input && { input: valueToJson(input), settings: settings && valueToJson(settings), metadata };
    return {
      ...pick(message, "id", "name", "payload", "sentAtMs"),
      ...ownerOf(message),
      ...(submission && { submission }),
    };
  }
  const sent = pick(message, "id", "runId", "sentAtMs");
  if (message.type === "resume") return { ...sent, input: valueToJson(message.input) };
  const { outcome } = message;
  return { ...sent, outcome: outcome && valueToJson("result" in outcome ? outcome.result : outcome.failure) };
}

export function exportResumeAlias(document: StoredDocument): object {
  const { metadata, ...alias } = decodeResumeAlias(document);
  return { ...pick(alias, "id", "runId", "sentAtMs"), metadata: metadata && JSON.parse(metadata) };
}

export function exportThreadRecord(document: StoredDocument): object {
  const record = decodeThreadRecord(document);
  return { ...pick(record, "metadata", "createdAtMs", "updatedAtMs"), ...ownerOf(record) };
}

/** A document alone may be any slice of the log, such as of the parent's context. So the first one stands for the whole log. */
export async function exportChildLog(document: StoredDocument, reader: ExportReader): Promise<object | undefined> {
  const { parent } = decodeChildDocument(document);
  if (!/^\/0+$/.test(document.key.slice(logKeyPrefix(parent).length))) return undefined;
  const log = await ChildLog.read(reader.saver, parent, systemPorts);
  const read = async (payload: Payload | undefined) => payload && (await log.readPayload(payload));
  const children = [];
  for (const child of log.state.children) {
    const { start, end } = child;
    const { owner = {} } = log.state.origins.get(start.origin) ?? {};
    const extras = (await read(start.extras)) as ChildExtras | undefined;
    for (const { residency } of [...child.questions, end ?? []].flat()) await reader.checkRule?.(residency);
    children.push({
      runId: log.idOf(child),
      graph: start.graph,
      createdAt: new Date(start.atMs),
      input: await read(start.input),
      context: reader.showContext([owner], extras?.context),
      metadata: extras?.metadata,
      followUp: await read(start.followUp),
      questions: await Promise.all(child.questions.map(({ value }) => read(value))),
      status: end?.status,
      result:
        end && (end.status === "succeeded" ? await read(end.result) : pick(await read(end.result), "code", "message")),
    });
  }
  const undelivered = [];
  for (const { type, index, value } of log.state.commands.values())
    undelivered.push({ type, runId: log.idOf({ index }), value: await read(value) });
  return { parentRunId: parent.runId, children, undelivered };
}

function pick(source: unknown, ...fields: readonly string[]): object {
  return isObject(source) ? Object.fromEntries(fields.map((field) => [field, source[field]])) : {};
}
