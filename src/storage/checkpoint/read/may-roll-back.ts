import type { Saver } from "../saver.ts";

/**
 * Whether a failover could take acknowledged writes away from this store (P32). S3 never loses any, and SQLite has no replica
 * to promote, so neither pays for the requests that guard against it.
 */
export function mayRollBack({ kind }: Pick<Saver, "kind">): boolean {
  return kind !== "s3" && kind !== "sqlite";
}
