/** The edge worker of the scenarios. It dispatches to the deployment's workers, since the work's code lives in the test. */
import { edgeWorker, parseTokens, tokenAccess } from "../../../adapters/edge/mod.ts";
import { UpstashSaver } from "../../../adapters/redis/upstash.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";

// biome-ignore lint/style/noDefaultExport: edge runtimes take the handler from there
export default edgeWorker((env: { readonly SETTINGS: string }) => {
  const { store, keys, tokens, ...options } = JSON.parse(env.SETTINGS);
  return {
    ...options,
    store: encrypted(new UpstashSaver(store), { keys: KeyRing.parse(keys) }),
    access: tokenAccess(parseTokens(tokens)),
  };
});
