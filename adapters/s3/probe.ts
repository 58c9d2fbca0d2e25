/** Finds out by trying whether an endpoint keeps the conditions that fencing is made of. */
import { AgentmaticError } from "../../src/errors.ts";
import type { Client, Condition, Put } from "./client.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const staleEtag = '"00000000000000000000000000000000"';
/** Few, as some endpoints let each loser wait for a second. */
const racers = 3;
const racesMax = 3;
/** What AWS, R2 and Ceph's gateway may answer the loser of a race in place of 412. */
const losersStatuses: ReadonlySet<unknown> = new Set([409, 429, 500]);

/**
 * Resolves with whether the endpoint compares ETags without their quotes. Throws `FailedPrecondition`, naming what the
 * endpoint does not keep, and `Unavailable` where that could not be found out. It deletes what it has written, but for a write that
 * arrives after its time. `key`: one that is nobody else's, nor are those that begin with it.
 */
export async function checkConditions(client: Client, key: string, place: string): Promise<boolean> {
  const keys = [key];
  const newKey = () => {
    keys.push(`${key}-${keys.length}`);
    return keys.at(-1)!;
  };
  try {
    const bareEtags = await oneByOne(client, key, place);
    if ((await winners(client, newKey, bareEtags)) > 1) {
      throw fails(place, "it takes several writes with If-None-Match: * that come at the same time");
    }
    if ((await winners(client, () => key, bareEtags)) > 1) {
      throw fails(place, "it takes several writes with If-Match that come at the same time");
    }
    return bareEtags;
  } finally {
    await Promise.allSettled(keys.map((one) => client.delete([one])));
  }
}

async function oneByOne(client: Client, key: string, place: string): Promise<boolean> {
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
}

/**
 * An endpoint that looks at the condition and then writes, without a lock around both, keeps it for writers that take turns,
 * and for no others. A race counts where a winner has met another writer; one whose answers were lost is run again.
 */
async function winners(client: Client, keyOfRace: () => string, bareEtags: boolean): Promise<number> {
  for (let races = 1; ; races++) {
    const puts = await race(client, keyOfRace(), `race ${races}`, bareEtags);
    const won = puts.filter(({ kind }) => kind === "written").length;
    if (won > 1 || (won === 1 && puts.some(hasLost))) return won;
    if (races === racesMax) {
      const cause = puts.find((put) => put.kind === "unknown")?.error;
      throw new AgentmaticError("Unavailable", "S3 cannot be reached now (writes at the same time were not answered)", {
        cause,
      });
    }
  }
}

/** On the condition that the key is as it was read. */
async function race(client: Client, key: string, name: string, bareEtags: boolean): Promise<readonly Put[]> {
  const all = Array.from({ length: racers }, (_, racer) => encoder.encode(`${name}, racer ${racer}`));
  // Each reads, so that there is an open connection for each: who has to open one first comes when the others are through.
  const [got] = await Promise.all(all.map(() => client.get(key)));
  const condition: Condition = typeof got === "object" ? { match: got.etag } : "absent";
  const puts = all.map((body) => client.putIf(key, body, condition, bareEtags));
  // The key is deleted after an error, too, and not before the others are through.
  await Promise.allSettled(puts);
  return await Promise.all(puts);
}

function hasLost(put: Put): boolean {
  return put.kind === "refused" || (put.kind === "unknown" && losersStatuses.has(put.error.details.status));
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
