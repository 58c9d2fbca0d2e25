/**
 * The list with one more item. An empty list takes room for seventeen with its first `push`, and most of those that a
 * superstep makes never have a second item: the list that is handed in may not be the one that comes back.
 */
export function added<T>(list: T[], item: T): T[] {
  if (list.length === 0) return [item];
  list.push(item);
  return list;
}

/** To begin with, for `added`, which leaves it as it is. */
export const empty: never[] = [];

/** As `Object.entries`, which takes three times as long for an object whose shape it has not seen. */
export function entriesOf(value: object): [name: string, value: unknown][] {
  const names = Object.keys(value);
  const entries = new Array<[string, unknown]>(names.length);
  for (let index = 0; index < names.length; index++) {
    const name = names[index]!;
    entries[index] = [name, (value as Record<string, unknown>)[name]];
  }
  return entries;
}

/** An object while it is made: to set what it has of many optional fields costs less than to spread each one in. */
export type Made<T> = { -readonly [Name in keyof T]: T[Name] };
