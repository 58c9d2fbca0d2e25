/** Prints the signatures that a TypeScript user can reach from the entry points. */
import { join } from "node:path";
import {
  API,
  type Project,
  SignatureKind,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
} from "typescript/unstable/sync";
import { readEntryPoints } from "./checkout.ts";

/** Values of TypeScript's `TypeFormatFlags`. */
const [noTruncation, inTypeAlias] = [1, 1 << 23];

export class TypeSurface implements Disposable {
  readonly #api: API;
  readonly #project: Project;
  readonly #entries: Map<string, string>;

  constructor(checkout: string) {
    const config = join(checkout, "tsconfig.build.json");
    this.#api = new API({ cwd: checkout });
    this.#project = this.#api.updateSnapshot({ openProjects: [config] }).getProject(config)!;
    this.#entries = readEntryPoints(checkout);
  }

  /** Prints the type of every export and of its members, one on each line. Members tagged as internal are left out. */
  reportSignatures(): string {
    // `buf breaking` guards the generated descriptors.
    const entries = [...this.#entries.keys()].filter((entry) => entry !== "./rpc");
    const lines = entries.flatMap((entry) =>
      this.#symbolsOf(entry).flatMap(([name, symbol]) =>
        this.#describe(symbol).map((text) => `${entry} ${name}${text}`),
      ),
    );
    return `${lines.sort().join("\n")}\n`;
  }

  [Symbol.dispose](): void {
    this.#api.close();
  }

  #symbolsOf(entry: string): [name: string, symbol: TsSymbol][] {
    const { checker, program } = this.#project;
    const file = this.#entries.get(entry);
    const module = file && checker.getSymbolAtLocation(program.getSourceFile(file)!);
    return (module ? checker.getExportsOfModule(module) : []).map((exported) => [
      exported.name,
      exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported,
    ]);
  }

  #describe(symbol: TsSymbol): string[] {
    const { checker } = this.#project;
    const print = (type: Type | undefined, flags = 0) => checker.typeToString(type!, undefined, noTruncation | flags);
    const describeMembers = (type: Type, separator: string) => [
      ...checker
        .getPropertiesOfType(type)
        .filter((member) => isListed(member) && !member.getJsDocTags(checker).some(({ name }) => name === "internal"))
        .map(
          (member) =>
            `${separator}${member.name}${member.flags & SymbolFlags.Optional ? "?" : ""}: ${print(checker.getTypeOfSymbol(member))}`,
        ),
      ...[SignatureKind.Call, SignatureKind.Construct]
        .flatMap((kind) => checker.getSignaturesOfType(type, kind))
        .map((signature) => {
          const parameters = signature
            .getParameters()
            .map((each) => `${each.name}: ${print(checker.getTypeOfSymbol(each))}`);
          return `(${parameters.join(", ")}): ${print(checker.getReturnTypeOfSignature(signature))}`;
        }),
    ];
    const lines: string[] = [];
    if (symbol.flags & SymbolFlags.TypeAlias)
      lines.push(` = ${print(checker.getDeclaredTypeOfSymbol(symbol), inTypeAlias)}`);
    else if (symbol.flags & SymbolFlags.Type)
      lines.push(...describeMembers(checker.getDeclaredTypeOfSymbol(symbol), "#"));
    if (symbol.flags & SymbolFlags.Class) lines.push(...describeMembers(checker.getTypeOfSymbol(symbol)!, "."));
    else if (symbol.flags & SymbolFlags.Value) lines.push(`: ${print(checker.getTypeOfSymbol(symbol))}`);
    return lines;
  }
}

function isListed(member: TsSymbol): boolean {
  return !/[#@\s]|^prototype$/.test(member.name) && !isThirdParty(member);
}

function isThirdParty(symbol: TsSymbol): boolean {
  return symbol.declarations.some(({ path }) => /\.d\.[cm]?ts$/.test(path));
}
