/** Measures the bundle of an application that imports the package. */
import { writeFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { rolldown } from "rolldown";

export interface BundleSize {
  /** The minified and gzipped size, excluding lazily loaded chunks. */
  readonly bytes: number;
  /** The Node built-ins that the bundle imports. */
  readonly builtins: readonly string[];
}

/** Bundles `text` for a browser, as a module of `project`. */
export async function measureBundle(project: string, text: string): Promise<BundleSize> {
  const input = join(project, "weighed.js");
  writeFileSync(input, text);
  const build = await rolldown({ input, platform: "browser", external: (id) => isBuiltin(id) });
  const { output } = await build.generate({ format: "es", minify: true });
  await build.close();
  const chunks = output.flatMap((file) => (file.type === "chunk" ? [file] : []));
  const eagerChunks = new Set<string>();
  const load = (name: string) => {
    const chunk = chunks.find(({ fileName }) => fileName === name);
    if (!chunk || eagerChunks.has(name)) return;
    eagerChunks.add(name);
    chunk.imports.forEach(load);
  };
  load(chunks.find(({ isEntry }) => isEntry)?.fileName ?? "");
  const code = chunks.filter(({ fileName }) => eagerChunks.has(fileName)).map((chunk) => chunk.code);
  const builtins = new Set(chunks.flatMap((chunk) => [...chunk.imports, ...chunk.dynamicImports].filter(isBuiltin)));
  return { bytes: gzipSync(code.join("\n"), { level: 9 }).length, builtins: [...builtins] };
}
