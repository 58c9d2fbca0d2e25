import type { GetOptions } from "./runs-api.ts";

/** `get` also accepts a signal in place of its options. */
export function toGetOptions(options: GetOptions | AbortSignal | undefined): GetOptions {
  return options && "aborted" in options ? { signal: options } : (options ?? {});
}
