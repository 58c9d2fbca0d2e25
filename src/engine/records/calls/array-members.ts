/** The named members of a result's arrays, such as a query's `count`. JSON has no place for them, so they are stored beside the result. */

/** A path leads through a `Map` or `Set` as through the array of its items. An array comes before those inside its members. */
export type ArrayMembers = readonly (readonly [path: readonly (string | number)[], members: Record<string, unknown>])[];

const arraysWithMembers: WeakSet<object> = new WeakSet();

/** The members are hidden, so that the array can go into state or an output. */
export function restoreArrayMembers<Call extends { readonly result: unknown; readonly arrayMembers?: ArrayMembers }>(
  call: Call,
): Call {
  if (!call.arrayMembers) return call;
  const itemsOf = new Map<object, unknown[]>();
  const read = (parent: unknown, key: string | number): unknown => {
    if (parent instanceof Map || parent instanceof Set) {
      if (!itemsOf.has(parent)) itemsOf.set(parent, [...parent]);
      return read(itemsOf.get(parent), key);
    }
    return Object.getOwnPropertyDescriptor(parent ?? {}, key)?.value;
  };
  for (const [path, members] of call.arrayMembers) {
    const array = path.reduce(read, call.result);
    if (!Array.isArray(array)) continue;
    for (const [name, value] of Object.entries(members))
      Object.defineProperty(array, name, { value, writable: true, configurable: true });
    arraysWithMembers.add(array);
  }
  return call;
}

/** Whether the array comes from a task's result, and has members that the codec would overlook. */
export function hasRestoredMembers(value: object): boolean {
  return arraysWithMembers.has(value);
}
