/** Prints signatures as the source declares them, because the checker expands every alias and default type argument. */
import { type Node, SyntaxKind } from "typescript/unstable/ast";
import { SymbolFlags, type Symbol as TsSymbol } from "typescript/unstable/sync";

/** The fields that the declarations of functions, classes, members and parameters have in common. */
interface Declaration extends Node {
  readonly name?: Node;
  readonly type?: Node;
  readonly body?: Node;
  readonly initializer?: Node;
  readonly questionToken?: Node;
  readonly postfixToken?: Node;
  readonly dotDotDotToken?: Node;
  readonly modifiers?: readonly Node[];
  readonly typeParameters?: readonly Declaration[];
  readonly parameters?: readonly Declaration[];
  readonly members?: readonly Declaration[];
  readonly heritageClauses?: readonly Node[];
}

/** Returns an export's declaration. `isInherited` selects the methods that a class leaves to the interface it implements. */
export function printDeclaration(name: string, symbol: TsSymbol, isInherited?: (member: string) => boolean): string {
  const declarations = symbol.declarations.map((handle): Declaration => handle.resolve()!);
  return declarations
    .filter(isPublic)
    .flatMap((node) => {
      if (node.kind === SyntaxKind.FunctionDeclaration) return `function ${printSignature(node, name)}`;
      if (node.kind === SyntaxKind.VariableDeclaration) return `const ${printSignature(node, name)}`;
      if (!node.members) return [];
      const keyword = node.kind === SyntaxKind.ClassDeclaration ? "class" : "interface";
      const heading = [
        keyword,
        name + printTypeParameters(node),
        ...[...(node.heritageClauses ?? [])].map(textOf),
      ].join(" ");
      const members = [...node.members]
        .filter(isPublic)
        .filter((member) => keyword === "interface" || !isInherited?.(nameOf(member)))
        .map(
          (member) => `  ${hasModifier(member, SyntaxKind.StaticKeyword) ? "static " : ""}${printSignature(member)}`,
        );
      return [`${heading} {`, ...members, "}"];
    })
    .join("\n");
}

/** Returns a field's declaration. The symbol says whether it is optional, because `Partial` can have changed that. */
export function printMember({ name, flags, declarations }: TsSymbol): string {
  const declared = printSignature(declarations[0]!.resolve()!, "").replace(/^\?| \| undefined$/g, "");
  return `${name}${flags & SymbolFlags.Optional ? "?" : ""}${declared}`;
}

function printSignature(node: Declaration, name = nameOf(node)): string {
  const parameters = node.kind === SyntaxKind.GetAccessor ? undefined : node.parameters;
  const list = parameters ? `(${[...parameters].map((parameter) => printSignature(parameter)).join(", ")})` : "";
  const isOptional =
    node.questionToken ?? node.postfixToken ?? (node.kind === SyntaxKind.Parameter && node.initializer);
  // Under isolatedDeclarations, only literals lack a type annotation.
  if (!node.type && node.initializer) return `${name} = ${textOf(node.initializer)}`;
  const type = node.type ? `: ${textOf(node.type)}` : "";
  return `${node.dotDotDotToken ? "..." : ""}${name}${isOptional ? "?" : ""}${printTypeParameters(node)}${list}${type}`;
}

function printTypeParameters({ typeParameters }: Declaration): string {
  return typeParameters ? `<${[...typeParameters].map(nameOf).join(", ")}>` : "";
}

function isPublic(node: Declaration, index: number, siblings: readonly Declaration[]): boolean {
  const previous = siblings[index - 1];
  const implementsOverloads = node.body && previous?.parameters && !previous.body && nameOf(previous) === nameOf(node);
  const comment = node.getFullText().slice(0, node.getLeadingTriviaWidth());
  if (implementsOverloads || node.kind === SyntaxKind.ClassStaticBlockDeclaration || comment.includes("@internal"))
    return false;
  return !/^[#[]/.test(nameOf(node)) && !hasModifier(node, SyntaxKind.PrivateKeyword, SyntaxKind.ProtectedKeyword);
}

function hasModifier({ modifiers = [] }: Declaration, ...kinds: SyntaxKind[]): boolean {
  return [...modifiers].some(({ kind }) => kinds.includes(kind));
}

function nameOf({ name, kind }: Declaration): string {
  if (!name) return kind === SyntaxKind.Constructor ? "constructor" : "";
  return name.kind === SyntaxKind.ObjectBindingPattern ? "options" : name.getText();
}

/** Returns the source text on one line, without comments and `readonly`. */
function textOf(node: Node): string {
  return node
    .getText()
    .replace(/\/\*[\s\S]*?\*\/|\/\/ .*|\breadonly /g, "")
    .replace(/(?<=[(<])\s+|,?\s+(?=[)>])/g, "")
    .replace(/\s+/g, " ");
}
