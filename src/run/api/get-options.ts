import type { GetOptions } from "./runs-api.ts";

/** `get` and `retry` also accept a signal in place of their options. */
export function toGetOptions(options: GetOptions | AbortSignal | undefined): GetOptions {
  return options && "aborted" in options ? { signal: options } : (options ?? {});
}
