/**
 * What may be lost if the server's machine crashes: nothing (`always`), a second or two (`everysec`), or everything
 * (`none`). With `provider`, the service persists writes in its own way, and only its eviction policy is checked.
 */
export type Durability = "always" | "everysec" | "provider" | "none";

/** Strongest first. */
export const durabilities: readonly Durability[] = ["always", "everysec", "provider", "none"];

/** Amazon MemoryDB commits each write to a transaction log of its own, and reports `aof_enabled:0`. */
export function defaultDurabilityOf(url: string): Durability | undefined {
  const isMemoryDb = /\.memorydb\.[a-z\d-]+\.amazonaws\.com(\.cn)?$/i.test(URL.parse(url)?.hostname ?? "");
  return isMemoryDb ? "provider" : undefined;
}
