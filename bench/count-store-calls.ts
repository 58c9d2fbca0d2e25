import type { Saver } from "../src/mod.ts";

/** Returns a saver that counts the calls of its methods in `calls`. */
export function countStoreCalls(saver: Saver): { readonly saver: Saver; calls: number } {
  const counted = {
    calls: 0,
    saver: new Proxy(saver, {
      get(target, name) {
        const member: unknown = Reflect.get(target, name, target);
        if (typeof member !== "function") return member;
        return (...args: unknown[]) => {
          counted.calls++;
          return member.apply(target, args);
        };
      },
    }),
  };
  return counted;
}
