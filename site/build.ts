// Usage: node build.ts OUTPUT. Builds the manual with VitePress, and the API reference with TypeDoc into OUTPUT/api.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { argv } from "node:process";
import { build } from "vitepress";
import { buildApiReference } from "./api-reference.ts";
import { apiLinksFile, copyPages, pages } from "./pages.ts";

copyPages();
const apiLinks = await buildApiReference(join(pages, "public/api"));
writeFileSync(apiLinksFile, JSON.stringify([...apiLinks]));
await build(import.meta.dirname, { outDir: argv[2]! });
