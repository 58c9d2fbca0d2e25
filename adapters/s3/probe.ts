/** Finds out by trying whether an endpoint keeps the conditions that fencing is made of. */
import { AgentmaticError } from "../../src/errors.ts";
import type { Client, Condition } from "./client.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const staleEtag = '"00000000000000000000000000000000"';

/**
 * Resolves with whether the endpoint compares ETags without their quotes. Throws `FailedPrecondition`, naming what the
 * endpoint does not keep, and leaves nothing behind.
 */
export async function checkConditions(client: Client, key: string, place: string): Promise<boolean> {
  try {
    const first = await put(client, key, "first", "absent");
    if (first === undefined) throw fails(place, "it refuses If-None-Match: * on a key that is not there");
    if ((await put(client, key, "second", "absent")) !== undefined) {
      throw fails(place, "it overwrites an object in spite of If-None-Match: *");
    }
    if ((await put(client, key, "third", { match: staleEtag })) !== undefined) {
      throw fails(place, "it overwrites an object in spite of If-Match with another ETag");
    }
    if ((await put(client, key, "fourth", { match: first })) !== undefined) return false;
    if ((await put(client, key, "fifth", { match: staleEtag }, true)) !== undefined) {
      throw fails(place, "it overwrites an object in spite of If-Match with another ETag");
    }
    if ((await put(client, key, "sixth", { match: first }, true)) !== undefined) return true;
    throw fails(place, "it refuses If-Match with the object's own ETag");
  } finally {
    await client.delete([key]).catch(() => {});
  }
}

/** The ETag; undefined where it was refused. */
async function put(
  client: Client,
  key: string,
  body: string,
  condition: Condition,
  bareEtags = false,
): Promise<string | undefined> {
  const etag = await client.insist(key, encoder.encode(body), condition, bareEtags);
  if (etag !== undefined) return etag;
  // One that was written unheard is refused when it comes again.
  const got = await client.get(key);
  return typeof got === "object" && decoder.decode(got.body) === body ? got.etag : undefined;
}

function fails(place: string, how: string): AgentmaticError {
  const text = `${place}: the endpoint does not keep conditional writes, without which two workers could both win: ${how}`;
  return new AgentmaticError("FailedPrecondition", text);
}
