/** Redacts possible secrets from error messages. A user may pass a secret where a path or host was expected. */

/** Values up to this length are too short to be tokens. */
const maxSafeLength = 15;
const placeholder = "…";
/** Matches file and host names, but not URLs with passwords, base64 keys or JWTs. */
const fileOrHostPattern =
  /^(?:\.{0,2}\/[^=+@\s]{1,250}|[\w-]{1,30}(?:[./][\w-]{1,30}){1,8}\.[a-z]{1,5}|[\w-]{1,30}(?:\.[\w-]{1,30}){0,8}:\d{1,6})$/;

/** Returns the value if it is safe to print, or else a placeholder. */
export function redactIfSecret(value: string): string {
  return value.length <= maxSafeLength || fileOrHostPattern.test(value) ? value : placeholder;
}

/** Redacts from a message every command-line argument that may be a secret. */
export function redactArgs(message: string, args: readonly string[]): string {
  const values = args.flatMap((arg) => [arg, arg.slice(arg.indexOf("=") + 1)]);
  const hidden = values.filter((value) => !/^--[\w-]+(=|$)/.test(value) && redactIfSecret(value) === placeholder);
  return hidden.reduce((text, value) => text.replaceAll(value, placeholder), message);
}
