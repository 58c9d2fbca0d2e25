/**
 * Removes surrounding whitespace and one pair of quotes from a setting. Vendors show `NAME="value"`, and `docker --env-file` and
 * `kubectl create secret --from-env-file` keep those quotes in the value.
 */
export function unquote(value: string): string {
  return value
    .trim()
    .replace(/^(["'])(.*)\1$/s, "$2")
    .trim();
}
