import { SymbolFlags, type Symbol as TsSymbol, type Type } from "typescript/unstable/sync";
import manifest from "../../deno.json" with { type: "json" };
import { code, page } from "./markdown.ts";
import { printMember } from "./signatures.ts";
import type { SourceTypes } from "./source-types.ts";

interface OptionType {
  readonly name: string;
  readonly entry: string;
  readonly symbol: TsSymbol;
  readonly fields: readonly TsSymbol[];
}

const optionTypeName = /(Options|Config|Policy|Limits|Settings)$|^(Budget|ChatAccess|SubmitRequest|ScheduleRequest)$/;

export function optionsPage(types: SourceTypes): string {
  const all = findOptionTypes(types);
  const owners = findOwners(all);
  const index = [...Map.groupBy(all, ({ entry }) => entry)].map(
    ([entry, group]) => `- ${code(entry)}: ${group.map(linkTo).join(", ")}`,
  );
  return page(
    "Options",
    "The fields of every exported option type. A field that several types share is described once. [API exports](api.md) shows which function takes which type.",
    index.join("\n"),
    ...all.flatMap((type) => describeType(types, type, owners)),
  );
}

/** Lists each type once, under the first entry point that exports it. */
function findOptionTypes(types: SourceTypes): OptionType[] {
  const found = new Map<number, OptionType>();
  for (const [entry, file] of Object.entries(manifest.exports)) {
    // The proto files describe the generated messages.
    if (entry === "./rpc") continue;
    for (const [name, symbol] of [...types.exportsOf(file)].sort(([a], [b]) => a.localeCompare(b, "en"))) {
      if (!optionTypeName.test(name) || symbol.flags & SymbolFlags.Value || found.has(symbol.id)) continue;
      const fields = listFields(types, types.checker.getDeclaredTypeOfSymbol(symbol));
      if (fields.length > 0) found.set(symbol.id, { name, entry: `agentmatic${entry.slice(1)}`, symbol, fields });
    }
  }
  return [...found.values()];
}

/** Required fields come first. The compiler's own order depends on the paths of source files. */
function listFields(types: SourceTypes, type: Type): TsSymbol[] {
  const fields = (type.isUnionType() ? type.getTypes() : [type])
    .flatMap((variant) => types.checker.getPropertiesOfType(variant))
    .filter(({ declarations: [first] }) => first && !/\.d\.[cm]?ts$/.test(first.path))
    .filter((field) => !field.name.includes("@") && types.tag(field, "internal") === undefined);
  const isOptional = ({ flags }: TsSymbol) => Number((flags & SymbolFlags.Optional) !== 0);
  return [...new Map(fields.map((field) => [declarationOf(field), field])).values()].sort(
    (a, b) => isOptional(a) - isOptional(b) || a.name.localeCompare(b.name, "en"),
  );
}

/**
 * Chooses the type under which each field is described. That is the type which declares the field. If that type is not
 * on the page, it is the smallest type with the field in the first entry point that has one.
 */
function findOwners(all: readonly OptionType[]): Map<string, OptionType> {
  const owners = new Map<string, OptionType>();
  const groups = [...Map.groupBy(all, ({ entry }) => entry).values()];
  for (const type of groups.flatMap((group) => group.toSorted((a, b) => a.fields.length - b.fields.length))) {
    for (const field of type.fields) {
      const key = declarationOf(field);
      if (!owners.has(key) || isDeclaredIn(field, type)) owners.set(key, type);
    }
  }
  return owners;
}

function isDeclaredIn({ declarations: [first] }: TsSymbol, { symbol }: OptionType): boolean {
  const { pos } = first!.resolve()!.parent;
  return symbol.declarations.some(
    (declaration) => declaration.path === first!.path && declaration.resolve()!.pos === pos,
  );
}

function describeType(types: SourceTypes, type: OptionType, owners: ReadonlyMap<string, OptionType>): string[] {
  const byOwner = Map.groupBy(type.fields, (field) => owners.get(declarationOf(field))!);
  const own = (byOwner.get(type) ?? []).map((field) => describeField(types, field));
  byOwner.delete(type);
  const shared = [...byOwner].map(([owner, fields]) => `- As in ${linkTo(owner)}: ${fields.map(nameField).join(", ")}`);
  const summary = oneLine([types.documentation(type.symbol), `From ${code(type.entry)}.`]);
  return [`## ${type.name}`, summary, [...own, ...shared].join("\n")];
}

function nameField({ name, flags }: TsSymbol): string {
  return code(flags & SymbolFlags.Optional ? `${name}?` : name);
}

function describeField(types: SourceTypes, field: TsSymbol): string {
  const deprecation = types.tag(field, "deprecated");
  const defaultValue = types.tag(field, "default") ?? types.tag(field, "defaultValue");
  const text = oneLine([
    deprecation === undefined ? "" : `Deprecated. ${deprecation}`,
    types.documentation(field),
    defaultValue === undefined ? "" : `Default: ${defaultValue}`,
  ]);
  return `- ${code(printMember(field))}${text && `: ${text}`}`;
}

/** Identifies a field across the types that inherit it. */
function declarationOf({ name, declarations: [first] }: TsSymbol): string {
  return `${name} ${first!.path} ${first!.resolve()!.pos}`;
}

function linkTo({ name }: OptionType): string {
  return `[${name}](#${name.toLowerCase()})`;
}

function oneLine(sentences: readonly string[]): string {
  return sentences.join(" ").replace(/\s+/g, " ").trim();
}
