/** The settings, events and results of the SDK, of which we read a few fields and pass on the rest. */
export type Fields = Readonly<Record<string, unknown>>;

/** Compares one level deep. */
export function hasSameEntries(a: Fields, b: Fields): boolean {
  const names = Object.keys(a);
  return names.length === Object.keys(b).length && names.every((name) => a[name] === b[name]);
}
