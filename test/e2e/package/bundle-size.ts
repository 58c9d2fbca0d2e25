/** Measures the bundle of an application that imports the package. */
import { writeFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { type OutputChunk as Chunk, rolldown } from "rolldown";

/** The applications whose bundles have a budget. */
export const programs = {
  "one constant": 'export { START } from "agentmatic";',
  "a graph": `import { Annotation, START, StateGraph } from "agentmatic";
    export const graph = new StateGraph({ a: Annotation() }).addNode("n", () => ({})).addEdge(START, "n").compile({ name: "g" });`,
  "an agent": 'export { Agent, tool } from "agentmatic";',
  "a client for web pages": 'export { connectRuns } from "agentmatic/edge";',
  "a chat backend with a URL": `export { connect } from "agentmatic/client";
    export { chatHandler } from "agentmatic/ai-sdk";`,
  "an edge worker": `import { Annotation, START, StateGraph } from "agentmatic";
    import { edgeWorker } from "agentmatic/edge";
    import { UpstashSaver } from "agentmatic/upstash";
    const graph = new StateGraph({ a: Annotation() })
      .addNode("n", () => ({})).addNode("m", () => ({})).addEdge(START, "n").addEdge("n", "m").compile({ name: "g" });
    export default edgeWorker((env) => ({ access: "open", graphs: [graph], store: UpstashSaver.fromEnv(env) }));`,
  "all of agentmatic": 'export * from "agentmatic";',
};

export type Program = keyof typeof programs;

/** The limits on `BundleSize`, about 10% above the measured sizes. Only the clients limit what they load at startup. */
export const budgets: Readonly<Record<Program, { readonly totalBytes: number; readonly startupBytes?: number }>> = {
  "one constant": { totalBytes: 14_800 },
  "a graph": { totalBytes: 350_000 },
  "an agent": { totalBytes: 445_000 },
  "a client for web pages": { totalBytes: 82_000, startupBytes: 82_000 },
  "a chat backend with a URL": { totalBytes: 230_000, startupBytes: 37_600 },
  "an edge worker": { totalBytes: 735_000 },
  "all of agentmatic": { totalBytes: 460_000 },
};

export interface BundleSize {
  /** The minified and gzipped size of all chunks that the application can load. */
  readonly totalBytes: number;
  /** The same without the lazily loaded chunks. */
  readonly startupBytes: number;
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
  const weigh = (isLoaded: (importer: Chunk, other: Chunk) => boolean) => {
    const loaded = new Set(chunks.filter(({ isEntry }) => isEntry));
    for (const importer of loaded) for (const other of chunks) if (isLoaded(importer, other)) loaded.add(other);
    const text = chunks.flatMap((chunk) => (loaded.has(chunk) ? [chunk.code] : [])).join("\n");
    return gzipSync(text, { level: 9 }).length;
  };
  // The bundler also emits chunks whose `import()` it has removed as dead code.
  const totalBytes = weigh(({ code }, { fileName }) => code.includes(fileName));
  const startupBytes = weigh(({ imports }, { fileName }) => imports.includes(fileName));
  const builtins = new Set(chunks.flatMap((chunk) => [...chunk.imports, ...chunk.dynamicImports].filter(isBuiltin)));
  return { totalBytes, startupBytes, builtins: [...builtins] };
}
