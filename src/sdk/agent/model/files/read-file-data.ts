/** Converts every form of file data that the AI SDK accepts to the one that is stored and sent to providers. */
import { invalid } from "../../../../errors.ts";
import { isObject, isPlainObject } from "../../../../run/request/field-validators.ts";

/** Returns `data` itself if it needs no conversion. Throws `InvalidArgument`. */
export function readFileData(data: unknown, path: string): object {
  if (data instanceof Uint8Array || data instanceof ArrayBuffer) return readFileData({ type: "data", data }, path);
  if (data instanceof URL) return { type: "url", url: data };
  if (typeof data === "string") {
    const url = URL.parse(data);
    if (url) return { type: "url", url };
    if (data.length > 1 && !/[^\w+/=\r\n-]/.test(data)) return { type: "data", data };
  } else if (isObject(data)) {
    if (typeof data.type === "string") return readTaggedData(data, path);
    const ids = Object.values(data);
    if (ids.length > 0 && ids.every((id) => typeof id === "string")) return { type: "reference", reference: data };
  }
  throw invalid(path, "must be bytes, base64 text, a URL or a provider reference such as { openai: id }");
}

function readTaggedData(tagged: Readonly<Record<string, unknown>>, path: string): object {
  const { type, data } = tagged;
  if (isBuffer(data)) return { ...tagged, data: new Uint8Array(data) };
  if (type !== "url" || tagged.url instanceof URL) return tagged;
  // JSON turns URLs into strings, but providers expect `URL` objects.
  const url = typeof tagged.url === "string" ? URL.parse(tagged.url) : null;
  if (!url) throw invalid(`${path}.url`, "must be a URL");
  return { ...tagged, url };
}

/** The deepest file data is in a tool result: `[n].content[n].output.value[n].data.data`. */
const maxFileDepth = 8;

/** Replaces the buffers in messages and nothing else, so that a repeated run ID still has the same input. */
export function convertBuffers(value: unknown, depth = 0): unknown {
  if (isBuffer(value)) return new Uint8Array(value);
  if (depth >= maxFileDepth || !(Array.isArray(value) || isPlainObject(value))) return value;
  let result: object = value;
  for (const [key, item] of Object.entries(value)) {
    const converted = convertBuffers(item, depth + 1);
    if (converted !== item)
      result = Array.isArray(result) ? result.with(Number(key), converted) : { ...result, [key]: converted };
  }
  return result;
}

/** Only a plain `Uint8Array` can be stored, and not a subclass such as Node's `Buffer`. */
function isBuffer(value: unknown): value is ArrayBuffer | Uint8Array {
  return value instanceof ArrayBuffer || (value instanceof Uint8Array && value.constructor !== Uint8Array);
}
