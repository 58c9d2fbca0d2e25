/** What this package knows about the application's LangChain without importing it. */
import { findInstalledPackages } from "./find-installed-packages.ts";

/** The versions of @langchain/core that match `announcingVersions` define this global when they load. */
const marker = "lc_block_translators_registry";
const announcingVersions = /^1\.[0-5]\./;

let hasSilentVersion: boolean | undefined;

/** A version that is not known to announce itself counts as loaded if it is installed. */
export function isLangChainLoaded(): boolean {
  if (Reflect.get(globalThis, marker) !== undefined) return true;
  hasSilentVersion ??= findInstalledPackages("@langchain/core").some(
    ({ version }) => !announcingVersions.test(version),
  );
  return hasSilentVersion;
}

/** Calls `listener` synchronously when LangChain loads, which a node can cause with `import()`. */
export function onLangChainLoad(listener: () => void): void {
  if (marker in globalThis) return;
  Object.defineProperty(globalThis, marker, {
    configurable: true,
    set(value) {
      Object.defineProperty(globalThis, marker, { value, writable: true, enumerable: true, configurable: true });
      listener();
    },
  });
}

/** The versions of @langchain/core that ignore the callback with which model calls are checked. */
export const uncheckedVersions: Set<string> = new Set();
