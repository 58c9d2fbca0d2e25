/** Serializes each message of a conversation once, instead of twice in every superstep. */
import type { SerializerProtocol } from "@langchain/langgraph-checkpoint";
import { parseSerialized } from "../../../../src/storage/checkpoint/langgraph/plain-message-conversion.ts";
import { serde } from "../../codec/default-serializer.ts";
import { type Fingerprint, fingerprintOf, isLangChainMessage, isSameFingerprint } from "./value-fingerprint.ts";
import { toPlainData } from "./wire-values.ts";

interface SerializedMessage {
  readonly fingerprint: Fingerprint;
  readonly json: Promise<Uint8Array>;
  plain?: Promise<unknown>;
}

const serialized: WeakMap<object, SerializedMessage> = new WeakMap();
const [openBracket, comma, closeBracket] = [0x5b, 0x2c, 0x5d];

/** Writes the same bytes as LangGraph's default serializer. */
export const messageCachingSerde: SerializerProtocol = {
  loadsTyped: (type, data) => serde.loadsTyped(type, data),
  async dumpsTyped(value) {
    const messages = serializeMessages(value);
    if (!messages) return await serde.dumpsTyped(value);
    return ["json", joinJsonArray(await Promise.all(messages.map(({ json }) => json)))];
  },
};

/** Like `toPlainData`, but an unchanged message of a list gives the same object again, which must not be modified. */
export function toSharedPlainData(value: unknown): Promise<unknown> {
  const messages = serializeMessages(value)?.map((message) => {
    message.plain ??= message.json.then((json) => parseSerialized(["json", json]));
    return message.plain;
  });
  return messages ? Promise.all(messages) : toPlainData(value);
}

/** Returns undefined unless the value is a list of messages whose changes can be detected. */
function serializeMessages(value: unknown): SerializedMessage[] | undefined {
  if (!Array.isArray(value) || value.length === 0) return undefined;
  const messages: SerializedMessage[] = [];
  for (const message of value) {
    const fingerprint = isLangChainMessage(message) && fingerprintOf(message);
    if (!fingerprint) return undefined;
    let entry = serialized.get(message);
    if (!entry || !isSameFingerprint(entry.fingerprint, fingerprint)) {
      entry = { fingerprint, json: serde.dumpsTyped(message).then(([, json]) => json) };
      serialized.set(message, entry);
    }
    messages.push(entry);
  }
  return messages;
}

function joinJsonArray(items: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(items.reduce((sum, { length }) => sum + length + 1, 1));
  let at = 0;
  for (const item of items) {
    bytes[at] = at === 0 ? openBracket : comma;
    bytes.set(item, at + 1);
    at += item.length + 1;
  }
  bytes[at] = closeBracket;
  return bytes;
}
