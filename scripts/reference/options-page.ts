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

/** A type links to another one instead of repeating at least this many of its fields. */
const minSharedFields = 4;

export function optionsPage(types: SourceTypes): string {
  const all = findOptionTypes(types);
  const index = [...Map.groupBy(all, ({ entry }) => entry)].map(
    ([entry, group]) => `- ${code(entry)}: ${group.map(linkTo).join(", ")}`,
  );
  return page(
    "Options",
    "The fields of every exported option type. [API exports](api.md) shows which function takes which type.",
    index.join("\n"),
    ...all.flatMap((type) => describeType(types, type, findBase(type, all))),
  );
}

/** Lists each type once, under the first entry point that exports it. */
function findOptionTypes(types: SourceTypes): OptionType[] {
  const found = new Map<number, OptionType>();
  for (const [entry, file] of Object.entries(manifest.exports)) {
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

/** Returns the largest other type whose fields are all fields of `type`. */
function findBase(type: OptionType, all: readonly OptionType[]): OptionType | undefined {
  const own = new Set(type.fields.map(declarationOf));
  return all
    .filter(({ fields }) => fields.length >= minSharedFields && fields.length < own.size)
    .filter(({ fields }) => fields.every((field) => own.has(declarationOf(field))))
    .sort((a, b) => b.fields.length - a.fields.length)[0];
}

function describeType(types: SourceTypes, type: OptionType, base: OptionType | undefined): string[] {
  const inherited = new Set(base?.fields.map(declarationOf));
  const fields = type.fields.filter((field) => !inherited.has(declarationOf(field)));
  const sentences = [
    types.documentation(type.symbol),
    `From ${code(type.entry)}.`,
    base ? `It has the fields of ${linkTo(base)}, and these:` : "",
  ];
  return [`## ${type.name}`, oneLine(sentences), fields.map((field) => describeField(types, field)).join("\n")];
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
