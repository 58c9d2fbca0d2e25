/** Stores documents in a hash, with a sorted set of their keys under the same hash tag. */
import {
  checkDocument,
  checkDocumentKey,
  type DocumentPut,
  type DocumentsQuery,
  documentConflict,
  documentRange,
  type StoredDocument,
} from "../../../src/run/store/document-store-interface.ts";
import { checkText, decodeBytes, encodeBytes } from "../codec/bytes-as-text.ts";
import type { RedisStore } from "../store-context.ts";

const documents = `
local VALUES, ORDER = KEYS[1], KEYS[2]
local function versionOf(key)
  local found = redis.call('HGET', VALUES, key)
  return found and string.match(found, '^([^%z]*)%z')
end
`;

/** ARGV: key. Returns the version and the value, separated by NUL. */
const get = `${documents}
return redis.call('HGET', VALUES, ARGV[1])
`;

/** ARGV: key, version, value, expected version or "". Returns 0 on a version conflict. */
const put = `${documents}
local key, version, value, expected = unpack(ARGV)
local found = versionOf(key) or ''
if found == version then return 1 end
if found ~= expected then return 0 end
redis.call('HSET', VALUES, key, version .. '\0' .. value)
redis.call('ZADD', ORDER, 0, key)
return 1
`;

/** ARGV: key, expected version. Returns 0 on a version conflict. */
const remove = `${documents}
local found = versionOf(ARGV[1])
if not found then return 1 end
if found ~= ARGV[2] then return 0 end
redis.call('HDEL', VALUES, ARGV[1])
redis.call('ZREM', ORDER, ARGV[1])
return 1
`;

/** ARGV: lower bound, upper bound, count. Returns alternating keys and values. */
const list = `${documents}
local found = {}
for _, key in ipairs(redis.call('ZRANGEBYLEX', ORDER, ARGV[1], ARGV[2], 'LIMIT', 0, ARGV[3])) do
  found[#found + 1] = key
  found[#found + 1] = redis.call('HGET', VALUES, key)
end
return found
`;

export async function getDocument(store: RedisStore, key: string): Promise<StoredDocument | undefined> {
  checkDocumentKey(key);
  await store.ready();
  const found = await store.client.run(get, store.keys.documents, [key], { trafficClass: "reads" });
  return typeof found === "string" ? toDocument(key, found) : undefined;
}

export async function putDocument(store: RedisStore, wanted: DocumentPut): Promise<void> {
  checkDocument(wanted);
  const { key, version, expected, value } = wanted;
  checkText("version", expected ?? "");
  await store.ready();
  const args = [key, version, encodeBytes(value), expected ?? ""];
  if (Number(await store.client.run(put, store.keys.documents, args)) === 0) throw documentConflict(key);
}

export async function deleteDocument(store: RedisStore, key: string, expected: string): Promise<void> {
  checkDocumentKey(key);
  checkText("version", expected);
  await store.ready();
  if (Number(await store.client.run(remove, store.keys.documents, [key, expected])) === 0) throw documentConflict(key);
}

export async function listDocuments(store: RedisStore, query: DocumentsQuery): Promise<readonly StoredDocument[]> {
  const { from, after, to } = documentRange(query);
  checkText("after", after);
  await store.ready();
  const args = [after > from ? `(${after}` : `[${from}`, `(${to}`, String(query.limit)];
  const flat = (await store.client.run(list, store.keys.documents, args, {
    trafficClass: "reads",
  })) as readonly string[];
  return Array.from({ length: flat.length / 2 }, (_, index) => toDocument(flat[index * 2]!, flat[index * 2 + 1]!));
}

function toDocument(key: string, stored: string): StoredDocument {
  const end = stored.indexOf("\0");
  return { key, version: stored.slice(0, end), value: decodeBytes(stored.slice(end + 1)) };
}
