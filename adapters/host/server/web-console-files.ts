/** Serves the prebuilt web console. Its files hold no data, so they need no credentials; its API calls do. */

import { Buffer } from "node:buffer";
import { readFile } from "node:fs/promises";
import { extname, join } from "node:path";
import { promisify } from "node:util";
import { gunzip } from "node:zlib";
import { packageFolder } from "../package-info.ts";

const contentTypes: Readonly<Record<string, string>> = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript; charset=utf-8",
  ".css": "text/css; charset=utf-8",
  ".svg": "image/svg+xml",
};

const securityHeaders = {
  "content-security-policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  "cross-origin-opener-policy": "same-origin",
  "referrer-policy": "no-referrer",
  "x-content-type-options": "nosniff",
};

/** Allows no further slashes or dots, so a request cannot leave the folder. */
const assetPattern = /^\/console\/(assets\/[\w-]+\.(?:js|css|svg))$/;

export function isConsolePath(path: string): boolean {
  return path === "/console" || path.startsWith("/console/");
}

export async function serveConsoleFile({ method, url }: Request): Promise<Response> {
  const { pathname } = new URL(url);
  if (method !== "GET" && method !== "HEAD")
    return new Response(null, { status: 405, headers: { allow: "GET, HEAD" } });
  const isPage = pathname === "/console" || pathname === "/console/";
  const file = isPage ? "index.html" : assetPattern.exec(pathname)?.[1];
  const text = file && (await readBuiltFile(file));
  if (!text && !isPage) return new Response(null, { status: 404 });
  if (!text) {
    const advice = "Run `npm run build` in agentmatic's checkout.";
    return new Response(`The console's files are missing. ${advice}`, { status: 503 });
  }
  // Relative URLs work under any base path. A redirect to "/console/" would loop where a framework strips the slash.
  const body = pathname === "/console" ? text.replaceAll('"./assets/', '"./console/assets/') : text;
  return new Response(method === "HEAD" ? null : body, {
    headers: {
      ...securityHeaders,
      "content-type": contentTypes[extname(file)]!,
      "cache-control": isPage ? "no-cache" : "public, max-age=31536000, immutable",
    },
  });
}

async function readBuiltFile(file: string): Promise<string | undefined> {
  const embedded = (await import("./embedded-console.ts")).embeddedFiles[file];
  if (embedded) return (await promisify(gunzip)(Buffer.from(embedded, "base64"))).toString();
  if (packageFolder === undefined) return undefined;
  return await readFile(join(packageFolder, "console", "dist", file), "utf8").catch(() => undefined);
}
