/** An npm registry that has an empty package under every name, and records what it is asked for. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { gzipSync } from "node:zlib";
import { Header } from "tar";

export interface LoopbackRegistry extends AsyncDisposable {
  /** The names of the packages that clients have asked for. */
  readonly requested: ReadonlySet<string>;
  /** Points npm, Deno and Bun at this registry, with an empty cache. */
  readonly env: Readonly<Record<string, string>>;
}

const blockBytes = 512;

/** @param versionsOf Returns the versions of a package, newest last. */
export async function startRegistry(cache: string, versionsOf: (name: string) => string[]): Promise<LoopbackRegistry> {
  const requested = new Set<string>();
  const server = createServer((request, response) => {
    const [name = "", file] = decodeURIComponent(request.url!.slice(1)).split("/-/");
    requested.add(name);
    if (file) return void response.end(createTarball(name, file.replace(/\.tgz$/, "")));
    const describe = (version: string) => {
      const shasum = createHash("sha1").update(createTarball(name, version)).digest("hex");
      return [version, { name, version, dist: { tarball: `${url}${name}/-/${version}.tgz`, shasum } }];
    };
    const versions = versionsOf(name);
    const body = {
      name,
      "dist-tags": { latest: versions.at(-1) },
      versions: Object.fromEntries(versions.map(describe)),
    };
    response.setHeader("content-type", "application/json").end(JSON.stringify(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  return {
    requested,
    env: {
      ...{ npm_config_registry: url, NPM_CONFIG_REGISTRY: url, BUN_CONFIG_REGISTRY: url },
      ...{ npm_config_cache: `${cache}/npm`, DENO_DIR: `${cache}/deno`, BUN_INSTALL_CACHE_DIR: `${cache}/bun` },
      ...{ npm_config_audit: "false", npm_config_update_notifier: "false", npm_config_offline: "false" },
      ...{ NO_PROXY: "127.0.0.1", no_proxy: "127.0.0.1" },
    },
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await server[Symbol.asyncDispose]();
    },
  };
}

function createTarball(name: string, version: string): Buffer {
  const manifest = JSON.stringify({ name, version });
  // A header, the file, and the two empty blocks that end an archive.
  const archive = Buffer.alloc(4 * blockBytes);
  new Header({ path: "package/package.json", type: "File", mode: 0o644, size: manifest.length }).encode(archive, 0);
  archive.write(manifest, blockBytes);
  return gzipSync(archive);
}
