import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { overrideMethods } from "../../util/override-methods.ts";

/** Bounds the memory. A larger collection is read key by key. */
const maxKeys = 100_000;

/**
 * Returns a view of the store that knows without a request which keys these collections lack. Few records have a pending webhook or
 * report, so that saves most reads of a conversion. No other process may write to the store.
 */
export async function skipAbsentDocuments(saver: Saver, prefixes: readonly string[]): Promise<(view: Saver) => Saver> {
  const known = new Map<string, Set<string>>();
  const add = (key: string) => {
    const keys = known.get(prefixOf(key))?.add(key);
    if (keys && keys.size > maxKeys) known.delete(prefixOf(key));
  };
  for (const prefix of prefixes) {
    known.set(prefix, new Set());
    for await (const { key } of eachDocument(saver, prefix, { omitValues: true })) {
      add(key);
      if (!known.has(prefix)) break;
    }
  }
  return (view) =>
    overrideMethods<Saver>(view, {
      getDocument: async (key) => (known.get(prefixOf(key))?.has(key) === false ? undefined : view.getDocument(key)),
      putDocument(put) {
        add(put.key);
        return view.putDocument(put);
      },
    });
}

function prefixOf(key: string): string {
  return key.slice(0, key.indexOf("/") + 1);
}
