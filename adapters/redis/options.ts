/** The options that `RedisSaver` and `UpstashSaver` share, and their validation. */

import { invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkZoneName } from "../../src/run/ids.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { checkPrefix } from "./connection/config.ts";
import { type Durability, durabilities } from "./durability-levels.ts";

export interface CommonSaverOptions {
  /** The prefix of all keys. Stores with different prefixes can share a server. Defaults to `agentmatic`. */
  prefix?: string;
  /** The store's residency zone. `setup()` records it along with `region`, and both are verified at every start. */
  zone?: string;
  /** The store's region, such as `eu-west-1`, for residency rules. */
  region?: string;
  /**
   * The persistence that `setup()` requires of the server. If its machine crashes, `always` (the default) loses no
   * acknowledged write, `everysec` may lose a second or two, and `none` may lose everything. `provider` trusts a
   * service that persists writes without an append-only file, and is the default on the host names of Amazon MemoryDB.
   */
  durability?: Durability;
  /** How long to wait for a reply before retrying. Defaults to 2,000, which is below the heartbeat timeout. */
  timeoutMs?: number;
  /**
   * For tests only: accepts writes without checking their fence or expected head. Set it on all of a store's writers or
   * on none.
   */
  unsafeWithoutFence?: boolean;
  /** Replaces runtime services such as the clock, mainly in tests. */
  ports?: Ports;
}

/** The options that all transports accept. */
export const commonOptionNames: OptionNames<CommonSaverOptions> = {
  prefix: true,
  zone: true,
  region: true,
  durability: true,
  timeoutMs: true,
  unsafeWithoutFence: true,
  ports: true,
};

/** The options after applying URL parameters and defaults. */
interface ResolvedOptions {
  readonly prefix: string;
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly durability: string;
  readonly timeoutMs: number;
}

export function checkOptions({ prefix, zone = "", region = "", durability, timeoutMs }: ResolvedOptions): void {
  checkPrefix(prefix);
  if (zone !== "") checkZoneName("zone", zone);
  if (region !== "") parseRegion(region);
  if (!(durabilities as readonly string[]).includes(durability)) {
    throw invalid("durability", `must be one of ${durabilities.join(", ")}, got "${durability}"`);
  }
  if (!(Number.isFinite(timeoutMs) && timeoutMs > 0))
    throw invalid("timeoutMs", `must be greater than 0, got ${timeoutMs}`);
}
