import { randomBytes } from "node:crypto";
import { compressed, encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import type { Harness } from "../../conformance/harness.ts";
import { harness as memory } from "../../conformance/memory.ts";
import { validateStore } from "../validation-suite.ts";

/** Saver wrappers also apply to LangGraph's checkpoints. */
const harness: Harness = {
  ...memory,
  name: "an encrypted and compressed store",
  async create() {
    const context = await memory.create();
    const keys = new KeyRing([{ id: "k", key: new Uint8Array(randomBytes(32)) }]);
    return { ...context, open: async (options) => compressed(encrypted(await context.open(options), { keys })) };
  },
};

await validateStore(harness);
