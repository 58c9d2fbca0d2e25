/** An assistant is a graph with a versioned configuration. Each graph has a default one, which is stored only if edited. */

import { sha1 } from "@noble/hashes/legacy.js";
import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { AgentmaticError } from "../../../errors.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import { ignoreWithheld } from "../record-store.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound, notFound } from "../request/api-errors.ts";
import { type AuthFilter, matchesFilter } from "../request/metadata-filters.ts";

export interface Assistant {
  readonly assistant_id: string;
  readonly graph_id: string;
  readonly name: string;
  readonly description: string | null;
  readonly config: JsonObject;
  readonly context: JsonObject;
  readonly metadata: JsonObject;
  readonly version: number;
  readonly created_at: string;
  readonly updated_at: string;
}

export interface AssistantRecord {
  readonly current: Assistant;
  /** Newest first. */
  readonly versions: readonly Assistant[];
}

/** LangGraph's UUID namespace, so that assistant IDs which clients have saved stay valid. */
const graphNamespace = "6ba7b8219dad11d180b400c04fd430c8";

/** A name-based UUID (RFC 9562, section 5.5). */
export function defaultAssistantId(graphId: string): string {
  const bytes = sha1(concatBytes(hexToBytes(graphNamespace), utf8ToBytes(graphId))).slice(0, 16);
  bytes[6] = (bytes[6]! & 0x0f) | 0x50;
  bytes[8] = (bytes[8]! & 0x3f) | 0x80;
  return bytesToHex(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** A graph's name stands for its default assistant. */
export function resolveAssistantId({ graphs }: ApiCall, idOrName: string): string {
  return graphs.has(idOrName) ? defaultAssistantId(idOrName) : idOrName;
}

export function defaultAssistant(graphId: string): Assistant {
  return {
    assistant_id: defaultAssistantId(graphId),
    graph_id: graphId,
    name: graphId,
    description: null,
    config: {},
    context: {},
    metadata: { created_by: "system" },
    version: 1,
    created_at: toTimestamp(0),
    updated_at: toTimestamp(0),
  };
}

function defaultAssistants({ graphs, assistants }: ApiCall): Assistant[] {
  return [...graphs.keys()].map((name) => ({ ...defaultAssistant(name), ...assistants[name] }));
}

export async function findAssistant(
  call: ApiCall,
  idOrName: string,
  filter?: AuthFilter,
): Promise<AssistantRecord | undefined> {
  const id = resolveAssistantId(call, idOrName);
  const stored = await call.records.get<AssistantRecord>("assistants", id, filter);
  if (stored) return stored;
  const current = defaultAssistants(call).find(({ assistant_id }) => assistant_id === id);
  return current && { current, versions: [current] };
}

/** Yields the assistants whose metadata matches, including the default ones that have not been edited. */
export async function* listAssistants(call: ApiCall, filter: AuthFilter): AsyncGenerator<Assistant, void> {
  const { records } = call;
  for (const assistant of defaultAssistants(call)) {
    if (!matchesFilter(assistant.metadata, filter)) continue;
    if (!(await records.get("assistants", assistant.assistant_id).catch(ignoreWithheld))) yield assistant;
  }
  for await (const { current } of records.search<AssistantRecord>("assistants", filter)) yield current;
}

export async function authorizeAssistant(
  call: ApiCall,
  idOrName: string,
  action = "read",
  value: object = {},
): Promise<AssistantRecord> {
  const id = resolveAssistantId(call, idOrName);
  const filter = await call.auth.authorize(`assistants:${action}`, Object.assign(value, { assistant_id: id }));
  const record = await findAssistant(call, id, filter).catch(ignoreNotFound);
  if (record && matchesFilter(record.current.metadata, filter)) return record;
  throw notFound("Assistant", idOrName);
}

/** Everyone may run a default assistant. Another one must be readable, because its config reaches the graph. */
export async function findRunnableAssistant(call: ApiCall, idOrName: string): Promise<Assistant> {
  const isDefault = call.graphs.has(idOrName) || [...call.graphs.keys()].map(defaultAssistantId).includes(idOrName);
  const assistant = isDefault && (await findAssistant(call, idOrName))?.current;
  if (assistant && assistant.assistant_id === defaultAssistantId(assistant.graph_id)) return assistant;
  const record = await authorizeAssistant(call, idOrName).catch(ignoreNotFound);
  if (record) return record.current;
  const text = `No assistant found for "${idOrName}". Use an assistant's ID or a graph's name.`;
  throw new AgentmaticError("NotFound", text, { details: { resource: "Assistant" } });
}

export function requireGraph({ graphs }: ApiCall, graphId: string): ServedGraph {
  const graph = graphs.get(graphId);
  if (!graph) throw notFound("Graph", graphId);
  return graph;
}
