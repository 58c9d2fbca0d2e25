import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Harness } from "./harness.ts";

export const harness: Harness = {
  name: "memory",
  available: async () => undefined,
  async create() {
    const stores = new Map<string, MemoryStore>();
    return {
      async open({ store = "main", zone = "", region = "", setup = true } = {}) {
        const shared = stores.get(store) ?? new MemoryStore();
        stores.set(store, shared);
        const saver = new MemorySaver({ store: shared, zone, region });
        if (setup) await saver.setup();
        return saver;
      },
      async dispose() {},
    };
  },
};
