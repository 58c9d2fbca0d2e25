import type { Saver } from "../../storage/checkpoint/saver.ts";

const readMethods = /^(get|list|read|head$|namespaces$|identity$)/;

/**
 * Returns a view of the store whose other methods reject with what `onWrite` returns. Code outside a task can reach the store through
 * `ctx.store` and `ctx.limit`.
 */
export function readOnlySaver(saver: Saver, onWrite: () => unknown): Saver {
  return new Proxy(saver, {
    get(target, name) {
      if (name === "zones")
        return target.zones && new Map([...target.zones].map(([zone, each]) => [zone, readOnlySaver(each, onWrite)]));
      if (name !== "waits") return readOnlyMember(target, name, onWrite);
      return new Proxy(target.waits, { get: (waits, method) => readOnlyMember(waits, method, onWrite) });
    },
  });
}

function readOnlyMember(target: object, name: string | symbol, onWrite: () => unknown): unknown {
  const member: unknown = Reflect.get(target, name);
  if (typeof member !== "function") return member;
  return readMethods.test(String(name)) ? member.bind(target) : () => Promise.reject(onWrite());
}
