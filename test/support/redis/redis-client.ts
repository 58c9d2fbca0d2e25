import { RedisClient } from "@redis/client";

const protocol = { RESP: 2 } as const;
// The driver's own `createClient` builds a class for each URL, which is slow and evicts the saver's cached class.
const createClient = RedisClient.factory(protocol);

export type TestRedisClient = ReturnType<typeof createClient>;

/** Returns a client that is not connected yet. */
export function createRedisClient(url: string): TestRedisClient {
  return createClient({ ...protocol, url, maintNotifications: "disabled" });
}
