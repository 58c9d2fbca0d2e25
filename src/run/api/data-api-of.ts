import { withMiddleware } from "./middleware.ts";
import type { DataApi } from "./thread-search-and-store-api.ts";

/** Returns the data methods of a `RunsApi`. Those that a custom implementation lacks throw `Unsupported`. */
export function dataApiOf(runs: Partial<DataApi>): Required<DataApi> {
  return withMiddleware(runs, {});
}
