import { existsSync, readdirSync } from "node:fs";
import { delimiter, join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";

/** Debian 12 packages for Ceph's object gateway, its storage daemons and their less common libraries. */
export const gatewayDebs: readonly string[] = [
  ...["radosgw", "ceph-mon", "ceph-osd", "ceph-base", "ceph-common", "librados2"],
  ...["libaio1", "libboost-context1.74.0", "libboost-thread1.74.0", "libdaxctl1", "libfmt9", "libfuse2"],
  ...["libgoogle-perftools4", "libibverbs1", "libleveldb1d", "liblua5.3-0", "libndctl6", "libnl-3-200"],
  ...["libnl-route-3-200", "liboath0", "libpmem1", "librabbitmq4", "librdmacm1", "libsnappy1v5"],
  ...["libtcmalloc-minimal4"],
];

export const missingS3Message =
  "No S3 server with conditional writes was found. Run `npm run tools`, or set AGENTMATIC_TEST_S3=http://KEY:SECRET@host:port.";

const programs = ["ceph-mon", "ceph-osd", "monmaptool", "osdmaptool", "radosgw", "radosgw-admin"] as const;

export interface Gateway {
  /** Paths of the programs. */
  readonly paths: Readonly<Record<(typeof programs)[number], string>>;
  readonly env: NodeJS.ProcessEnv;
  /** Plugin paths for unpacked packages. Empty for a system installation. */
  readonly settings: Readonly<Record<string, string>>;
}

/** Looks in tools/ceph, then on PATH. Returns undefined if any program is missing. */
export function findGateway(): Gateway | undefined {
  const folder = join(import.meta.dirname, "..", "..", "..", "tools", "ceph");
  const found = programs.map((name) => [name, findProgram(folder, name)?.path] as const);
  if (found.some(([, path]) => path === undefined)) return undefined;
  const paths = Object.fromEntries(found) as Gateway["paths"];
  if (!paths.radosgw.startsWith(folder)) return { paths, env: process.env, settings: {} };
  const root = join(folder, "root");
  const libraryDirs = listLibraryDirs(join(root, "usr", "lib"));
  const plugins = libraryDirs.map((dir) => join(dir, "ceph")).find((dir) => existsSync(dir)) ?? "";
  const LD_LIBRARY_PATH = [...libraryDirs, plugins, ...listLibraryDirs(join(root, "lib"))].join(delimiter);
  return {
    paths,
    env: { ...process.env, LD_LIBRARY_PATH },
    settings: {
      "osd class dir": join(plugins, "..", "rados-classes"),
      "erasure code dir": join(plugins, "erasure-code"),
      "plugin dir": plugins,
    },
  };
}

/** Lists the multiarch library folders, such as `x86_64-linux-gnu`. */
function listLibraryDirs(base: string): string[] {
  const names = existsSync(base) ? readdirSync(base) : [];
  return names.filter((name) => name.includes("-linux-")).map((name) => join(base, name));
}
