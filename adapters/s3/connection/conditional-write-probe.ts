/** Tests whether an endpoint enforces conditional writes, on which fencing depends. */
import { AgentmaticError } from "../../../src/errors.ts";
import type { BucketClient, Condition, PutResult } from "./bucket-client.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const staleEtag = '"00000000000000000000000000000000"';
/** Kept small, because some endpoints delay each losing writer by a second. */
const racers = 3;
const maxRaces = 3;
/** The statuses that AWS, R2 and Ceph's gateway may return instead of 412 to the loser of a race. */
const conflictStatuses: ReadonlySet<unknown> = new Set([409, 429, 500]);

/**
 * Runs the probe and returns whether the endpoint expects ETags without quotes. `key` must be a unique prefix. The
 * probe's objects are deleted, except for writes that arrive after timing out.
 *
 * @throws `FailedPrecondition` if a precondition is not enforced, or `Unavailable` if the probe was inconclusive.
 */
export async function probeConditionalWrites(client: BucketClient, key: string, storeName: string): Promise<boolean> {
  const keys = [key];
  const newKey = () => {
    keys.push(`${key}-${keys.length}`);
    return keys.at(-1)!;
  };
  try {
    const bareEtags = await probeSequentially(client, key, storeName);
    if ((await countRaceWinners(client, newKey, bareEtags)) > 1) {
      throw unsupportedError(
        storeName,
        "it accepts several concurrent writes with If-None-Match: *",
        "if-none-match-not-atomic",
      );
    }
    if ((await countRaceWinners(client, () => key, bareEtags)) > 1) {
      throw unsupportedError(storeName, "it accepts several concurrent writes with If-Match", "if-match-not-atomic");
    }
    return bareEtags;
  } finally {
    await Promise.allSettled(keys.map((probeKey) => client.delete([probeKey])));
  }
}

async function probeSequentially(client: BucketClient, key: string, storeName: string): Promise<boolean> {
  const first = await put(client, key, "first", "absent");
  if (first === undefined)
    throw unsupportedError(
      storeName,
      "it rejects If-None-Match: * on a key that does not exist",
      "if-none-match-rejected",
    );
  if ((await put(client, key, "second", "absent")) !== undefined) {
    throw unsupportedError(storeName, "it overwrites an object in spite of If-None-Match: *", "if-none-match-ignored");
  }
  if ((await put(client, key, "third", { match: staleEtag })) !== undefined) {
    throw unsupportedError(
      storeName,
      "it overwrites an object in spite of If-Match with another ETag",
      "if-match-ignored",
    );
  }
  if ((await put(client, key, "fourth", { match: first })) !== undefined) return false;
  if ((await put(client, key, "fifth", { match: staleEtag }, true)) !== undefined) {
    throw unsupportedError(
      storeName,
      "it overwrites an object in spite of If-Match with another ETag",
      "if-match-ignored",
    );
  }
  if ((await put(client, key, "sixth", { match: first }, true)) !== undefined) return true;
  throw unsupportedError(storeName, "it rejects If-Match with the object's own ETag", "if-match-rejected");
}

/**
 * Races concurrent writes to detect endpoints that do not check and write atomically. A race is repeated if lost
 * responses make it inconclusive.
 */
async function countRaceWinners(client: BucketClient, keyOfRace: () => string, bareEtags: boolean): Promise<number> {
  for (let races = 1; ; races++) {
    const puts = await race(client, keyOfRace(), `race ${races}`, bareEtags);
    const won = puts.filter(({ kind }) => kind === "written").length;
    if (won > 1 || (won === 1 && puts.some(hasLost))) return won;
    if (races === maxRaces) {
      const cause = puts.find((put) => put.kind === "unknown")?.error;
      throw new AgentmaticError(
        "Unavailable",
        "Could not verify S3 conditional writes: concurrent test writes got no response. Retry setup().",
        {
          cause,
        },
      );
    }
  }
}

/** Sends concurrent writes that all have the same precondition. */
async function race(
  client: BucketClient,
  key: string,
  name: string,
  bareEtags: boolean,
): Promise<readonly PutResult[]> {
  const all = Array.from({ length: racers }, (_, racer) => encoder.encode(`${name}, racer ${racer}`));
  // Read once per writer to open its connection. A writer that still had to connect would miss the race.
  const [fetched] = await Promise.all(all.map(() => client.get(key)));
  const condition: Condition = typeof fetched === "object" ? { match: fetched.etag } : "absent";
  const puts = all.map((body) => client.putIf(key, body, condition, bareEtags));
  // Wait for all writes even if one fails, so that none arrives after the key is deleted.
  await Promise.allSettled(puts);
  return await Promise.all(puts);
}

function hasLost(put: PutResult): boolean {
  return put.kind === "refused" || (put.kind === "unknown" && conflictStatuses.has(put.error.details.status));
}

/** Returns the ETag, or undefined if the precondition failed. */
async function put(
  client: BucketClient,
  key: string,
  body: string,
  condition: Condition,
  bareEtags = false,
): Promise<string | undefined> {
  const etag = await client.putIfWithRetries(key, encoder.encode(body), condition, bareEtags);
  if (etag !== undefined) return etag;
  // If a write succeeded but its response was lost, the retry fails its precondition.
  const fetched = await client.get(key);
  return typeof fetched === "object" && decoder.decode(fetched.body) === body ? fetched.etag : undefined;
}

function unsupportedError(storeName: string, problem: string, reason: string): AgentmaticError {
  const text = `${storeName}: the endpoint does not enforce conditional writes, so two workers could claim the same thread: ${problem}. Upgrade the server or use another store.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason } });
}
