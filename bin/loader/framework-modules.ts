/** Deals with imports that only a web framework's bundler can resolve. */

import nodeModule from "node:module";
import { extname } from "node:path";
import { codeUrl } from "../../adapters/host/package-info.ts";

/**
 * Next.js supplies this marker without its being installed, and the installed package throws outside React's server
 * condition. Setting that condition instead would also change what `react` and `react-dom/server` export.
 */
export const serverOnly = "server-only";

/** The modules of SvelteKit, Nuxt, Astro and Vite plugins, as a runtime quotes them when it cannot find one. */
const virtualModule =
  /['"](\$(?:env|app|service-worker)\b[^'"]*|#(?:imports|app|build|nitro)\b[^'"]*|(?:astro|virtual):[^'"]*)['"]/;

interface BunPlugins {
  plugin(plugin: { name: string; setup(build: { module(name: string, load: () => object): void }): void }): void;
}

let isInstalled = false;

/** Makes the runtime resolve `server-only` to an empty module. Returns false on Deno, where only the transpiler can. */
export function emptyServerOnly(): boolean {
  if ("Deno" in globalThis) return false;
  if (isInstalled) return true;
  isInstalled = true;
  const { Bun } = globalThis as { Bun?: BunPlugins };
  const load = () => ({ loader: "object", exports: {} });
  if (Bun) Bun.plugin({ name: serverOnly, setup: (build) => void build.module(serverOnly, load) });
  else {
    const url = `${codeUrl}bin/loader/empty-module${extname(import.meta.url)}`;
    nodeModule.registerHooks({
      resolve: (specifier, context, next) =>
        specifier === serverOnly ? { url, shortCircuit: true } : next(specifier, context),
    });
  }
  return true;
}

/** Returns the fix for a load error that is about a framework's virtual module. */
export function explainVirtualModule(reason: string): string | undefined {
  const name = virtualModule.exec(reason)?.[1];
  return (
    name &&
    `"${name}" exists only in your framework's build. In the modules that the app imports, read settings from process.env, and import ordinary files and packages.`
  );
}
