/** Helpers shared by the feature tests. */

import { Annotation, type Channel, MemorySaver } from "../../../src/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

/** A list that all nodes append to. */
export function listChannel(): Channel<string[]> {
  return Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
}

/** Cases for `describe.each` that run a test with and without a checkpointer. */
export const checkpointerModes: readonly {
  readonly mode: string;
  readonly compileOptions: () => { checkpointer?: Saver };
}[] = [
  { mode: "without a checkpointer", compileOptions: () => ({}) },
  { mode: "with the memory saver", compileOptions: () => ({ checkpointer: new MemorySaver() }) },
];

export const thread = { threadId: "t" } as const;

/** A saver that keeps a copy of all bytes it was given, as text. */
export function recordingSaver(inner: Saver = new MemorySaver()): {
  readonly saver: Saver;
  readonly recordedText: () => string;
} {
  const parts: string[] = [];
  const record = (value: unknown): void => {
    if (value instanceof Uint8Array) parts.push(new TextDecoder().decode(value));
    else if (typeof value === "string") parts.push(value);
    else if (typeof value === "object" && value !== null) for (const item of Object.values(value)) record(item);
  };
  const saver = new Proxy(inner, {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      return (...args: unknown[]) => {
        if (key === "commit" || key === "putWrites" || key === "admit") args.forEach(record);
        return value.apply(target, args) as unknown;
      };
    },
  });
  return { saver, recordedText: () => parts.join("\n") };
}

/** Collects an async iterable into an array. */
export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}
