// Usage: node build.ts OUTPUT. Builds the manual with VitePress, and the API reference with TypeDoc into OUTPUT/api.
import { join } from "node:path";
import { argv } from "node:process";
import { build } from "vitepress";
import { buildApiReference } from "./api-reference.ts";

const output = argv[2]!;
await build(import.meta.dirname, { outDir: output });
await buildApiReference(join(output, "api"));
