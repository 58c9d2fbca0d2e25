import { existsSync, realpathSync } from "node:fs";
import { registerHooks } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "../../../support/imports.ts";

/** Redirects this process's imports of `ai` to another installation. */
export function useSdkIn(modules: string): void {
  const [current, other] = [join(root, "node_modules"), modules].map(
    (each) => pathToFileURL(join(realpathSync(each), "ai", "/")).href,
  );
  registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context);
      if (!resolved.url.startsWith(current!)) return resolved;
      const url = resolved.url.replace(current!, other!);
      // In version 6, the .js files are CommonJS.
      const module = url.replace(/\.js$/, ".mjs");
      return { ...resolved, url: existsSync(new URL(module)) ? module : url };
    },
  });
}
