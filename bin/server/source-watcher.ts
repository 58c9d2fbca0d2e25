/** Watches the sources of a module for `agentmatic dev`. */
import { existsSync, type FSWatcher, watch } from "node:fs";
import { dirname, resolve } from "node:path";
import { isProjectFile } from "../loader/scan-imports.ts";

/** Editors save a file in several steps. */
const debounceMs = 150;
const sourceFile = /\.([cm]?[jt]sx?|json)$/;
const ignored = /(^|[\\/])(node_modules|\.git|\.agentmatic|\.next|dist)([\\/]|$)/;

/** Calls `reload` when a source file changes, in a module's folder or next to a project file that it imports. */
export class SourceWatcher {
  readonly #entries: readonly string[];
  readonly #reload: () => Promise<void>;
  /** Folders are watched instead of files, because editors replace a file when they save it. */
  readonly #watchers = new Map<string, FSWatcher>();
  #timer: NodeJS.Timeout | undefined;
  #reloading: Promise<void> = Promise.resolve();
  #isReloadQueued = false;
  #isClosed = false;

  constructor(entries: readonly string[], reload: () => Promise<void>) {
    this.#entries = entries;
    this.#reload = reload;
  }

  async start(): Promise<void> {
    for (const entry of this.#entries) this.#watchFolder(dirname(entry), { recursive: true });
    await this.#watchImports();
  }

  /** Stops watching and waits for a reload that is in progress. */
  async close(): Promise<void> {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    await this.#reloading;
    for (const watcher of this.#watchers.values()) watcher.close();
  }

  async #watchImports(): Promise<void> {
    const { resolveImports } = await import("../loader/transpiler.ts");
    for (const { importer, specifier, file } of this.#entries.flatMap(resolveImports)) {
      // An import is often written before its file is created.
      const path = file ?? (specifier.startsWith(".") ? resolve(dirname(importer), specifier) : undefined);
      if (path !== undefined && isProjectFile(path)) this.#watchFolder(dirname(path), { recursive: false });
    }
  }

  #watchFolder(folder: string, options: { recursive: boolean }): void {
    if (this.#watchers.has(folder) || !existsSync(folder)) return;
    const watcher = watch(folder, options, (_event, name) => {
      if (name === null || ignored.test(name) || !sourceFile.test(name)) return;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#queueReload(), debounceMs);
    });
    watcher.on("error", (error) => console.error(`Cannot watch ${folder}: ${error.message}`));
    this.#watchers.set(folder, watcher);
  }

  /** Runs one reload at a time. Changes made during a reload trigger one more. */
  #queueReload(): void {
    if (this.#isReloadQueued) return;
    this.#isReloadQueued = true;
    this.#reloading = this.#reloading
      .then(async () => {
        this.#isReloadQueued = false;
        if (this.#isClosed) return;
        await this.#watchImports();
        await this.#reload();
      })
      .catch((thrown) => console.error(`Reload failed: ${thrown}`));
  }
}
