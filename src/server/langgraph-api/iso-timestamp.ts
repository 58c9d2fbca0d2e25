/** Formats a time in ISO 8601, as in the `created_at` and `updated_at` fields of every resource. */
export function toTimestamp(epochMs: number): string {
  return new Date(epochMs).toISOString();
}
