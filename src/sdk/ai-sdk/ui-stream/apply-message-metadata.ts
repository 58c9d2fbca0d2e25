/**
 * Calls `messageMetadata` for the parts in a chat's response. It works on the response, because that may come from a server
 * which does not have the function.
 */
import { isObject } from "../../../run/request/field-validators.ts";
import { type MetadataPart, metadataPartsKey } from "../messages/metadata-parts.ts";
import { formatChunk } from "./ui-stream-protocol.ts";

/** Returns JSON. */
type MetadataOf = (part: MetadataPart) => unknown;

interface HistoryMessage {
  readonly metadata?: unknown;
  readonly [metadataPartsKey]?: readonly MetadataPart[];
}

const chunkStart = `data: {"type":"${metadataPartsKey}"`;

export async function applyMessageMetadata(response: Response, metadataOf: MetadataOf): Promise<Response> {
  const type = response.headers.get("content-type") ?? "";
  if (response.status !== 200 || !response.body) return response;
  const headers = new Headers(response.headers);
  headers.delete("content-length");
  if (type.startsWith("text/event-stream")) {
    const events = response.body.pipeThrough(new TextDecoderStream()).pipeThrough(replaceChunks(metadataOf));
    return new Response(events.pipeThrough(new TextEncoderStream()), { headers });
  }
  const history = (await response.json()) as HistoryMessage[] | { readonly messages?: HistoryMessage[] };
  const apply = (messages?: HistoryMessage[]) => messages?.map((message) => addMetadata(message, metadataOf));
  const body = Array.isArray(history) ? apply(history) : { ...history, messages: apply(history.messages) };
  return Response.json(body, { headers });
}

function replaceChunks(metadataOf: MetadataOf): TransformStream<string, string> {
  let rest = "";
  const replace = (event: string) => {
    if (!event.startsWith(chunkStart)) return `${event}\n\n`;
    const messageMetadata = metadataOf(restorePart(JSON.parse(event.slice("data: ".length)).part));
    return messageMetadata == null ? "" : formatChunk({ type: "message-metadata", messageMetadata });
  };
  return new TransformStream({
    transform(text, controller) {
      const events = (rest + text).split("\n\n");
      rest = events.pop()!;
      controller.enqueue(events.map(replace).join(""));
    },
  });
}

function addMetadata({ [metadataPartsKey]: parts = [], ...message }: HistoryMessage, metadataOf: MetadataOf): object {
  const values = parts.map((part) => metadataOf(restorePart(part)) ?? undefined);
  return { ...message, metadata: values.reduce(mergeMetadata, message.metadata) };
}

/** Merges as the AI SDK's client does: objects deeply, and anything else by replacing it. */
function mergeMetadata(base: unknown, added: unknown): unknown {
  if (!isObject(base) || !isObject(added)) return added === undefined ? base : added;
  const names = Object.keys({ ...base, ...added });
  return Object.fromEntries(names.map((name) => [name, mergeMetadata(base[name], added[name])]));
}

function restorePart(part: MetadataPart): MetadataPart {
  if (part.type !== "finish-step") return part;
  return { ...part, response: { ...part.response, timestamp: new Date(part.response.timestamp) } };
}
