/** Reads environment variables without importing `node:process`, which browsers and edge runtimes lack. */

export type Env = Readonly<Record<string, string | undefined>>;

interface WithProcess {
  readonly process?: { readonly env?: Env };
}

/**
 * Returns a live view of the environment, or an empty one if there is no process. Values are trimmed: CRLF env files
 * and secrets created with `echo` leave line endings and byte order marks in them.
 */
export function environment(): Env {
  // A proxy reads only the variables in use, so Deno needs no permission for the others.
  return new Proxy((globalThis as WithProcess).process?.env ?? {}, {
    get(env, name) {
      const value: unknown = Reflect.get(env, name);
      return typeof value === "string" ? value.trim() : value;
    },
  });
}

/** Splits a comma-separated setting, ignoring whitespace around items and empty items. */
export function splitList(text: string): string[] {
  return text
    .split(",")
    .map((item) => item.trim())
    .filter((item) => item !== "");
}
