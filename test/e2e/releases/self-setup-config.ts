/** A project's configuration that exports only a store, and sets it up when it is imported. ZONE puts it into a `RegionalSaver`. */
import { openStore } from "../../../adapters/open-store/open-store-from-url.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { RegionalSaver } from "../../../src/storage/saver-wrappers/regional-saver.ts";

const { STORE, ZONE } = process.env;
const saver = await openStore(STORE!);

export const store: Saver = ZONE ? new RegionalSaver({ [ZONE]: saver }) : saver;
await store.setup();
