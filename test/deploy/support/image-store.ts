/** Builds images with Buildah, without a container engine or an image registry. */

import { execFileSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
  statfsSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { installConda } from "../../../scripts/install/conda.mjs";
import { withInstallLock } from "../../../scripts/install/install-lock.ts";
import { root } from "../../support/imports.ts";
import { findBinary } from "../../support/runtimes.ts";
import { requireProgram, requireTool } from "../../support/tools.ts";

export interface Image extends Disposable {
  /** The image's file system. */
  readonly rootfs: string;
  readonly config: {
    readonly Entrypoint: string[];
    readonly Cmd: string[];
    readonly Env: string[];
    readonly User: string;
    readonly WorkingDir: string;
  };
}

const overlayMagic = 0x794c7630;
const certificates = "/etc/ssl/certs/ca-certificates.crt";

export class ImageStore implements Disposable {
  readonly #folder = mkdtempSync(join(tmpdir(), "agentmatic-images-"));
  readonly #bases = new Set<string>();
  /** Buildah with this store's settings, for `agentmatic build --with`. */
  readonly tool: string = join(this.#folder, "buildah");

  constructor() {
    if (process.platform !== "linux" || process.getuid?.() !== 0)
      throw new Error("npm run test:deploy needs root on Linux, to build images and mount their file systems.");
    const { path, env } = requireProgram("buildah", "buildah");
    const at = this.#folder;
    writeFileSync(join(at, "policy.json"), JSON.stringify({ default: [{ type: "insecureAcceptAnything" }] }));
    // Buildah restarts itself without LD_LIBRARY_PATH, so builds find its libraries through a private linker cache.
    execFileSync("/sbin/ldconfig", ["-X", "-C", `${at}/ld.so.cache`, ...(env.LD_LIBRARY_PATH?.split(":") ?? [])]);
    // vfs copies every layer, but it also works inside a container.
    const driver = statfsSync(at).type === overlayMagic ? "vfs" : "overlay --storage-opt overlay.skip_mount_home=true";
    const script = `#!/bin/sh
export LD_LIBRARY_PATH="${env.LD_LIBRARY_PATH ?? ""}" BUILDAH_ISOLATION=chroot
verb=$1; shift
case $verb in
  build | from) set -- --pull-never --signature-policy "${at}/policy.json" "$@" ;;
  commit) set -- --signature-policy "${at}/policy.json" "$@" ;;
esac
set -- "${path}" --root "${at}/storage" --runroot "${at}/run" --storage-driver ${driver} "$verb" "$@"
[ $verb = build ] || exec "$@"
exec unshare --mount sh -ec 'mount --bind "${at}/ld.so.cache" /etc/ld.so.cache; exec "$@"' sh "$@"
`;
    writeFileSync(this.tool, script, { mode: 0o755 });
  }

  /** Stands in for a Dockerfile's base image with minimal Debian and that one runtime. */
  provideBaseOf(dockerfile: string): void {
    const name = /^FROM (\S+)/m.exec(dockerfile)![1]!;
    if (this.#bases.has(name)) return;
    const container = this.#buildah("from", "scratch");
    const rootfs = this.#buildah("mount", container);
    execFileSync("cp", ["-a", `${bootstrapDebian()}/.`, rootfs]);
    cpSync(certificates, join(rootfs, certificates));
    const runtime = (["bun", "deno"] as const).find((candidate) => name.includes(candidate));
    if (runtime)
      cpSync(
        requireTool("runtimes", () => findBinary(runtime)),
        join(rootfs, "usr/local/bin", runtime),
      );
    else addNode(rootfs);
    // Installations trust the same authorities as this machine, which may use a registry mirror.
    const env = [
      "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      `NODE_EXTRA_CA_CERTS=${certificates}`,
      `DENO_CERT=${certificates}`,
    ];
    this.#buildah("config", ...env.flatMap((entry) => ["--env", entry]), container);
    this.#buildah("commit", "--rm", container, name);
    this.#bases.add(name);
  }

  /** Unpacks an image. Disposing of the result deletes the image too. */
  open(name: string): Image {
    const container = this.#buildah("from", name);
    return {
      rootfs: this.#buildah("mount", container),
      config: JSON.parse(this.#buildah("inspect", "--type", "image", name)).OCIv1.config,
      [Symbol.dispose]: () => {
        this.#buildah("rm", container);
        this.#buildah("rmi", name);
      },
    };
  }

  [Symbol.dispose](): void {
    this.#buildah("rm", "--all");
    rmSync(this.#folder, { recursive: true, force: true });
  }

  #buildah(...args: string[]): string {
    return execFileSync(this.tool, args, { encoding: "utf8", stdio: "pipe" }).trim();
  }
}

function addNode(rootfs: string): void {
  withInstallLock("conda", () => installConda("node", "Node into tools/node"));
  execFileSync("cp", ["-a", realpathSync(join(root, "tools/node/root")), join(rootfs, "opt/node")]);
  for (const name of ["node", "npm", "npx"]) symlinkSync(`/opt/node/bin/${name}`, join(rootfs, "usr/local/bin", name));
}

/** Returns a root file system that is kept between runs. */
function bootstrapDebian(): string {
  const target = join(root, "tools/buildah/root/debian");
  const { path } = requireProgram("buildah", "debootstrap");
  withInstallLock("debian", () => {
    if (existsSync(target)) return;
    mkdirSync(dirname(target), { recursive: true });
    const partial = join(mkdtempSync(join(root, "tools/buildah/debs-")), "debian");
    const env = { ...process.env, DEBOOTSTRAP_DIR: join(path, "../../share/debootstrap") };
    // The private namespace keeps an interrupted debootstrap from leaving mounts behind.
    execFileSync("unshare", ["--mount", path, "--variant=minbase", "bookworm", partial], { env });
    // The vfs storage driver copies the whole file system for every layer.
    for (const unused of ["var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale", "usr/share/man"])
      rmSync(join(partial, unused), { recursive: true, force: true });
    renameSync(partial, target);
    rmSync(dirname(partial), { recursive: true });
  });
  return target;
}
