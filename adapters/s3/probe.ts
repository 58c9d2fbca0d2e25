/** Finds out by trying whether an endpoint keeps the conditions that fencing is made of. */
import { AgentmaticError } from "../../src/errors.ts";
import type { Client, Condition } from "./client.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const staleEtag = '"00000000000000000000000000000000"';
/** Few, as some endpoints let each loser wait for a second. */
const racers = 3;

/**
 * Resolves with whether the endpoint compares ETags without their quotes. Throws `FailedPrecondition`, naming what the
 * endpoint does not keep, and leaves nothing behind. `key`: one that is nobody else's, nor are those that begin with it.
 */
export async function checkConditions(client: Client, key: string, place: string): Promise<boolean> {
  const unwritten = `${key}-new`;
  try {
    const { etag, bareEtags } = await oneByOne(client, key, place);
    // One after the other: the first race opens connections, over which the second one's writes arrive together.
    if ((await winners(client, unwritten, "absent", bareEtags)) > 1) {
      throw fails(place, "it takes several writes with If-None-Match: * that come at the same time");
    }
    if ((await winners(client, key, { match: etag }, bareEtags)) > 1) {
      throw fails(place, "it takes several writes with If-Match that come at the same time");
    }
    return bareEtags;
  } finally {
    await Promise.allSettled([client.delete([key]), client.delete([unwritten])]);
  }
}

/** With the ETag that the object has after it. */
async function oneByOne(client: Client, key: string, place: string): Promise<{ etag: string; bareEtags: boolean }> {
  const first = await put(client, key, "first", "absent");
  if (first === undefined) throw fails(place, "it refuses If-None-Match: * on a key that is not there");
  if ((await put(client, key, "second", "absent")) !== undefined) {
    throw fails(place, "it overwrites an object in spite of If-None-Match: *");
  }
  if ((await put(client, key, "third", { match: staleEtag })) !== undefined) {
    throw fails(place, "it overwrites an object in spite of If-Match with another ETag");
  }
  const quoted = await put(client, key, "fourth", { match: first });
  if (quoted !== undefined) return { etag: quoted, bareEtags: false };
  if ((await put(client, key, "fifth", { match: staleEtag }, true)) !== undefined) {
    throw fails(place, "it overwrites an object in spite of If-Match with another ETag");
  }
  const bare = await put(client, key, "sixth", { match: first }, true);
  if (bare !== undefined) return { etag: bare, bareEtags: true };
  throw fails(place, "it refuses If-Match with the object's own ETag");
}

/**
 * An endpoint that looks at the condition and then writes, without a lock around both, keeps it for writers that take turns,
 * and for no others. Two winners prove that; a lost answer proves nothing, and is not asked for again.
 */
async function winners(client: Client, key: string, condition: Condition, bareEtags: boolean): Promise<number> {
  const race = Array.from({ length: racers }, (_, racer) =>
    client.putIf(key, encoder.encode(`racer ${racer}`), condition, bareEtags),
  );
  // None is to be under way when the key is deleted.
  await Promise.allSettled(race);
  return (await Promise.all(race)).filter(({ kind }) => kind === "written").length;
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
