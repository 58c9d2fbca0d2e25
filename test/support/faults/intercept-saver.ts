import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

/** Routes each call of a saver or of its `waits` through `intercept`. Subscribing to due times makes no request, and is left out. */
export function interceptSaver(
  saver: Saver,
  intercept: (method: string, args: unknown[], call: () => unknown) => unknown,
): Saver {
  const wrap = <T extends object>(inner: T): T =>
    new Proxy(inner, {
      get: (target, key) => {
        const value = Reflect.get(target, key, target) as unknown;
        if (key === "waits") return waits;
        if (typeof value !== "function") return value;
        if (key === "listen") return value.bind(target);
        return (...args: unknown[]) => intercept(String(key), args, () => value.apply(target, args));
      },
    });
  const waits = wrap(saver.waits);
  return wrap(saver);
}
