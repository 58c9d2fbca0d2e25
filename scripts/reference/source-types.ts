import { join } from "node:path";
import { API, type Checker, type Project, SymbolFlags, type Symbol as TsSymbol } from "typescript/unstable/sync";
import { root } from "../command.ts";

/** Reads the package's exports, types and TSDoc through the TypeScript compiler. */
export class SourceTypes {
  readonly checker: Checker;
  readonly #api: API = new API({ cwd: root });
  readonly #project: Project;

  constructor() {
    const config = join(root, "tsconfig.build.json");
    this.#project = this.#api.updateSnapshot({ openProjects: [config] }).getProject(config)!;
    this.checker = this.#project.checker;
  }

  /** Returns a module's exports by name, with re-exports resolved to their declarations. */
  exportsOf(file: string): Map<string, TsSymbol> {
    const source = this.#project.program.getSourceFile(join(root, file));
    if (!source) throw new Error(`${file} is not part of tsconfig.build.json.`);
    const symbols = this.checker.getExportsOfModule(this.checker.getSymbolAtLocation(source)!);
    const resolve = (symbol: TsSymbol) =>
      symbol.flags & SymbolFlags.Alias ? this.checker.getAliasedSymbol(symbol) : symbol;
    return new Map(symbols.map((symbol) => [symbol.name, resolve(symbol)]));
  }

  /** Returns a symbol's TSDoc as Markdown, without its block tags. */
  documentation(symbol: TsSymbol): string {
    return symbol
      .getDocumentationComment(this.checker)
      .replace(/\{@link ([^}]+)\}/g, "`$1`")
      .trim();
  }

  /** Returns the text of a block tag such as `deprecated`, or undefined if the symbol lacks the tag. */
  tag(symbol: TsSymbol, name: string): string | undefined {
    const tag = symbol.getJsDocTags(this.checker).find((each) => each.name === name);
    return tag && (tag.text ?? "").replace(/\{@link ([^}]+)\}/g, "`$1`");
  }

  close(): void {
    this.#api.close();
  }
}
