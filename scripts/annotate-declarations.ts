// Lets Deno follow the imports between the package's declaration files.
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

/** tsc prints each of these on one line. */
const relativeImport = /^(?:import|export) (?:.* from )?"(\.[^"]+)\.ts";$/gm;
const relativeImportType = /\bimport\("(\.[^"]+)\.[jt]s"\)/g;

/**
 * A Deno project has the package as a workspace member. Outside node_modules, Deno takes `./a.ts` literally instead of looking for
 * `./a.d.ts`. TypeScript forbids that extension in an import of values, so those get Deno's `@ts-types` directive.
 */
export function annotateDeclarations(folder: string): void {
  for (const file of globSync("**/*.d.ts", { cwd: folder })) {
    const text = readFileSync(join(folder, file), "utf8")
      .replace(relativeImport, '// @ts-types="$1.d.ts"\n$&')
      .replace(relativeImportType, 'import("$1.d.ts")');
    writeFileSync(join(folder, file), text);
  }
}
