/** Derives the terms by which the metadata of runs and threads is indexed. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { findNodeModule } from "../../util/optional-runtime-apis.ts";
import { definedEntries } from "./check-metadata.ts";
import { isObject } from "./field-validators.ts";
import type { Json, JsonObject } from "./json-types.ts";

interface NodeCrypto {
  hash?(algorithm: "sha256", text: string): string;
}

const encoder = new TextEncoder();
let nodeCrypto: NodeCrypto | undefined;

/** The number of hexadecimal digits in a term. */
export const termLength = 32;

/** Hashes each top-level entry, so that an index needs only equality on short strings. Terms are stored: keep them stable. */
export function metadataTerms(metadata: JsonObject): string[] {
  return definedEntries(metadata).map((entry) => hashJson(entry, termLength));
}

/** Returns the term that finds a tenant's runs whose thread ID does not start with the tenant's name. */
export function tenantTerm(tenant: string): string {
  return hashJson({ tenant }, termLength);
}

/** Returns the term that finds the runs of a workflow's key, also after they have left its line. */
export function keyTerm(line: string): string {
  return hashJson({ line }, termLength);
}

/** Returns the terms that find a thread by the items of a top-level list: one for the list, and one for each item. */
export function listTerms(key: string, items: readonly Json[]): string[] {
  return [...new Set(items.map((item) => hashJson([key, "contains", item], termLength))), hashJson([key], termLength)];
}

/** Returns the first hexadecimal digits of the value's SHA-256. Every durable call needs one, so Node's faster hash is preferred. */
export function hashJson(value: Json, digits: number): string {
  // `undefined` has no JSON.
  const text = canonicalJson(value) ?? "";
  nodeCrypto ??= findNodeModule<NodeCrypto>("node:crypto") ?? {};
  return (nodeCrypto.hash?.("sha256", text) ?? bytesToHex(sha256(encoder.encode(text)))).slice(0, digits);
}

/** Serializes with sorted keys, so that equal values give equal text. */
export function canonicalJson(value: Json): string {
  return JSON.stringify(value, (_key, item: unknown) =>
    isObject(item) ? Object.fromEntries(Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1))) : item,
  );
}
