/**
 * Lists the names that a TypeScript user can reach from the entry points: exports, methods, options and string literals.
 *
 * A name is identified by its path, such as `./sqlite SqliteSaver new(0) path`. In a path, `(0)` is the first parameter,
 * `new(0)` the first constructor parameter, and `()` the result. Types that are not exported can therefore be renamed freely.
 */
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

type Members = Map<string, Type[]>;

const maxPathLength = 6;
/** Values of TypeScript's `TypeFormatFlags`. */
const [noTruncation, inTypeAlias] = [1, 1 << 23];

export class TypeSurface implements Disposable {
  readonly #api: API;
  readonly #project: Project;
  readonly #entries: Map<string, string>;
  readonly #membersByPath = new Map<string, Members>();

  constructor(checkout: string) {
    const config = join(checkout, "tsconfig.build.json");
    this.#api = new API({ cwd: checkout });
    this.#project = this.#api.updateSnapshot({ openProjects: [config] }).getProject(config)!;
    this.#entries = readEntryPoints(checkout);
  }

  /** Returns the names directly below a path, or none if the path does not exist. */
  namesAt(path: string): string[] {
    return [...this.#membersAt(path.split(" ")).keys()].sort();
  }

  /** Returns the members that an implementation of an exported interface must have. */
  requiredMembers(entry: string, name: string): string[] {
    const [type] = this.#membersAt([entry]).get(name)!;
    const properties = this.#project.checker.getPropertiesOfType(type!).filter(isListed);
    return properties.filter(({ flags }) => !(flags & SymbolFlags.Optional)).map(({ name }) => name);
  }

  /** Lists the exported interfaces. */
  listInterfaces(): [entry: string, name: string][] {
    return [...this.#entries.keys()].flatMap((entry) =>
      this.#symbolsOf(entry)
        .filter(([, { flags }]) => flags & SymbolFlags.Interface)
        .map(([name]): [string, string] => [entry, name]),
    );
  }

  /** Prints the type of every export and of its members, one on each line. Members tagged as internal are left out. */
  reportSignatures(): string {
    const lines = [...this.#entries.keys()].flatMap((entry) =>
      this.#symbolsOf(entry).flatMap(([name, symbol]) =>
        this.#describe(symbol).map((text) => `${entry} ${name}${text}`),
      ),
    );
    return `${lines.sort().join("\n")}\n`;
  }

  /** Walks the surface breadth first, so that each type is listed once, under its shortest path. */
  list(isInternal: (path: string) => boolean): Record<string, string[]> {
    const surface: Record<string, string[]> = {};
    const seen = new Set<string>();
    const queue = [...this.#entries.keys()].map((entry) => [entry]);
    for (const path of queue) {
      const members = [...this.#membersAt(path)].filter(([name]) => !isInternal([...path, name].join(" ")));
      const names = members.map(([name]) => name).filter((name) => !name.endsWith(")"));
      if (names.length > 0) surface[path.join(" ")] = names.sort();
      if (path.length === maxPathLength) continue;
      for (const [name, types] of members) {
        const keys = types.flatMap((type) => this.#unwrap(type)).map(identify);
        if (path.length === 1 || keys.some((key) => !seen.has(key))) queue.push([...path, name]);
        for (const key of keys) seen.add(key);
      }
    }
    return surface;
  }

  [Symbol.dispose](): void {
    this.#api.close();
  }

  #membersAt(path: readonly string[]): Members {
    const key = path.join(" ");
    let members = this.#membersByPath.get(key);
    members ??=
      path.length === 1
        ? this.#exportsOf(key)
        : this.#membersOf(this.#membersAt(path.slice(0, -1)).get(path.at(-1)!) ?? []);
    this.#membersByPath.set(key, members);
    return members;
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

  #exportsOf(entry: string): Members {
    const { checker } = this.#project;
    const members: Members = new Map();
    for (const [name, symbol] of this.#symbolsOf(entry)) {
      const types: Type[] = [];
      if (symbol.flags & SymbolFlags.Type) types.push(checker.getDeclaredTypeOfSymbol(symbol));
      if (symbol.flags & SymbolFlags.Value) types.push(checker.getTypeOfSymbol(symbol)!);
      members.set(name, types);
    }
    return members;
  }

  #membersOf(types: readonly Type[]): Members {
    const { checker } = this.#project;
    const members: Members = new Map();
    const add = (name: string, type?: Type) =>
      members.set(name, [...(members.get(name) ?? []), ...(type ? [type] : [])]);
    for (const type of types.flatMap((type) => this.#unwrap(type))) {
      if (type.isStringLiteralType()) {
        if (!/\s/.test(type.value)) add(`'${type.value}'`);
        continue;
      }
      for (const property of checker.getPropertiesOfType(type)) {
        if (isListed(property)) add(property.name, checker.getTypeOfSymbol(property));
      }
      for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
        const prefix = kind === SignatureKind.Construct ? "new" : "";
        for (const signature of checker.getSignaturesOfType(type, kind)) {
          add(`${prefix}()`, checker.getReturnTypeOfSignature(signature));
          for (const [index, parameter] of signature.getParameters().entries())
            add(`${prefix}(${index})`, checker.getTypeOfSymbol(parameter));
        }
      }
    }
    return members;
  }

  /** Looks through unions and containers such as arrays and promises, down to object types and string literals. */
  #unwrap(type: Type, visited: Set<number> = new Set()): Type[] {
    if (visited.has(type.id)) return [];
    visited.add(type.id);
    if (type.isUnionType() || type.isIntersectionType())
      return type.getTypes().flatMap((part) => this.#unwrap(part, visited));
    if (type.isTypeReference() && isThirdParty(type.getSymbol())) {
      return this.#project.checker.getTypeArguments(type).flatMap((part) => this.#unwrap(part, visited));
    }
    return type.isObjectType() || type.isStringLiteralType() ? [type] : [];
  }
}

function isListed(member: TsSymbol): boolean {
  return !/[#@\s]|^prototype$/.test(member.name) && !isThirdParty(member);
}

function isThirdParty(symbol: TsSymbol | undefined): boolean {
  return symbol?.declarations.some(({ path }) => /\.d\.[cm]?ts$/.test(path)) ?? false;
}

/** Gives all instantiations of one of the package's generic types the same key. */
function identify(type: Type): string {
  const symbol = type.getSymbol();
  return symbol && !isThirdParty(symbol) ? `symbol ${symbol.id}` : `type ${type.id}`;
}
