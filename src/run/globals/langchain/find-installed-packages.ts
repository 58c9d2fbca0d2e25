/** Finds the copies of a package that the application may have loaded, without loading them or asking a registry. */
import { findBuiltinModule, mayReadFile } from "../../../util/optional-runtime-apis.ts";

export interface InstalledPackage {
  readonly folder: string;
  readonly version: string;
}

interface Files {
  existsSync(path: string): boolean;
  realpathSync(path: string): string;
  readFileSync(path: string, encoding: "utf8"): string;
}

/** Resolves `name` from the working directory, the main script, this package, and the folders in `from`. */
export function findInstalledPackages(name: string, from: readonly string[] = []): InstalledPackage[] {
  // Browsers and edge runtimes have no packages on disk.
  try {
    const files = findBuiltinModule<Files>("node:fs")!;
    const { cwd, argv } = findBuiltinModule<{ cwd(): string; argv: readonly string[] }>("node:process")!;
    const starts = [mayReadFile(".") && cwd(), argv[1], (import.meta as { dirname?: string }).dirname, ...from];
    const folders = new Set(starts.flatMap((start) => (start && findFolder(files, name, start)) || []));
    return [...folders].map((folder) => {
      const { version } = JSON.parse(files.readFileSync(`${folder}/package.json`, "utf8")) as InstalledPackage;
      return { folder, version };
    });
  } catch {
    return [];
  }
}

function findFolder(files: Files, name: string, start: string): string | undefined {
  for (const parts = start.split(/[/\\]/); parts.length > 0; parts.pop()) {
    const folder = [...parts, "node_modules", name].join("/");
    if (mayReadFile(folder) && files.existsSync(folder)) return files.realpathSync(folder);
  }
  return undefined;
}
