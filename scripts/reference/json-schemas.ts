import { SymbolFlags, type Symbol as TsSymbol, type Type, TypeFlags } from "typescript/unstable/sync";
import type { SourceTypes } from "./source-types.ts";

export type Schema = Readonly<Record<string, unknown>>;

/** Members that exist only in the TypeScript and RPC APIs. */
const nonHttpMembers = ["encoded", "readerRegion", "accepts", "mayAccept", "embedder", "embeddedFields"];
/** `DeliveryOptions`, which HTTP takes from the query string. */
const deliveryMembers = ["output", "mergeTokens"];

/** Converts the types that some modules export to JSON Schema. */
export class JsonSchemas {
  /** The named schemas that were referenced so far. */
  readonly components: Record<string, Schema> = {};
  readonly #types: SourceTypes;
  readonly #symbols: Map<string, TsSymbol>;

  constructor(types: SourceTypes, modules: readonly string[]) {
    this.#types = types;
    this.#symbols = new Map(modules.flatMap((file) => [...types.exportsOf(file)]));
  }

  /** Returns the schema of an exported object type, of `string`, or of an array such as `string[]`. */
  named(name: string, omit: readonly string[] = []): Schema {
    if (name.endsWith("[]")) return { type: "array", items: this.named(name.slice(0, -2)) };
    if (name === "string") return { type: "string" };
    const symbol = this.#symbols.get(name);
    if (!symbol) throw new Error(`Type ${name} was not found. Add its module to openapi-document.ts.`);
    return this.#reference(name, this.#types.checker.getDeclaredTypeOfSymbol(symbol), omit);
  }

  #reference(name: string, type: Type, omit: readonly string[] = []): Schema {
    if (!this.components[name]) {
      // The placeholder ends the recursion of types that contain themselves.
      this.components[name] = {};
      this.components[name] = this.#object(type, omit);
    }
    return { $ref: `#/components/schemas/${name}` };
  }

  #convert(type: Type): Schema {
    if (type.flags & (TypeFlags.Any | TypeFlags.Unknown)) return {};
    if (type.flags & TypeFlags.Null) return { type: "null" };
    if (type.flags & TypeFlags.BooleanLike) return { type: "boolean" };
    if (type.flags & TypeFlags.NumberLike) return { type: "number" };
    if (type.isStringLiteralType()) return { type: "string", const: type.value };
    if (type.flags & TypeFlags.StringLike) return { type: "string" };
    if (type.isUnionType()) return this.#union(type.getTypes().filter(({ flags }) => !(flags & TypeFlags.Undefined)));
    const { checker } = this.#types;
    if (checker.isArrayType(type) && type.isTypeReference()) {
      return { type: "array", items: this.#convert(checker.getTypeArguments(type)[0]!) };
    }
    const symbol = type.getSymbol();
    if (symbol?.name === "Date") return { type: "string", format: "date-time" };
    return symbol && symbol.flags & SymbolFlags.Interface ? this.#reference(symbol.name, type) : this.#object(type, []);
  }

  #union(members: readonly Type[]): Schema {
    const isAnyJson = [TypeFlags.Null, TypeFlags.String, TypeFlags.Number, TypeFlags.Object].every((flag) =>
      members.some(({ flags }) => flags & flag),
    );
    if (isAnyJson) return {};
    const schemas = members.map((member) => this.#convert(member));
    if (schemas.every((schema) => "const" in schema))
      return { type: "string", enum: schemas.map((schema) => schema.const).sort() };
    const distinct = [...new Map(schemas.map((schema) => [JSON.stringify(schema), schema])).values()];
    return distinct.length === 1 ? distinct[0]! : { anyOf: distinct };
  }

  #object(type: Type, omit: readonly string[]): Schema {
    const { checker } = this.#types;
    const [index] = checker.getIndexInfosOfType(type);
    if (index) return { type: "object", additionalProperties: this.#convert(index.valueType) };
    const hidden = [
      ...omit,
      ...nonHttpMembers,
      ...(checker.getPropertyOfType(type, "mergeTokens") ? deliveryMembers : []),
    ];
    const members = checker
      .getPropertiesOfType(type)
      .filter((member) => !hidden.includes(member.name) && this.#types.tag(member, "internal") === undefined);
    const required = members.filter(({ flags }) => !(flags & SymbolFlags.Optional)).map(({ name }) => name);
    const properties = members.map((member) => {
      const description = this.#types.documentation(member) || undefined;
      return [member.name, { ...this.#convert(checker.getTypeOfSymbol(member)!), description }];
    });
    return { type: "object", ...(required.length > 0 && { required }), properties: Object.fromEntries(properties) };
  }
}
