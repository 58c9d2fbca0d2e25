/** Measures a binary protobuf message without building its objects. */
import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { invalid } from "../../../errors.ts";

/** The recursion limit of the protobuf parser. */
const maxMessageDepth = 100;

/** Enums and all other scalars are varints. */
const scalarWireTypes: ReadonlyMap<ScalarType | undefined, WireType> = new Map([
  [ScalarType.STRING, WireType.LengthDelimited],
  [ScalarType.BYTES, WireType.LengthDelimited],
  [ScalarType.FLOAT, WireType.Bit32],
  [ScalarType.FIXED32, WireType.Bit32],
  [ScalarType.SFIXED32, WireType.Bit32],
  [ScalarType.DOUBLE, WireType.Bit64],
  [ScalarType.FIXED64, WireType.Bit64],
  [ScalarType.SFIXED64, WireType.Bit64],
]);

/**
 * Counts what the parser would allocate: list items, map entries and unknown fields. That is one for each JSON value below
 * the root. Stops once the count exceeds `limit`, and throws for a malformed message.
 */
export function countProtobufValues(root: DescMessage, bytes: Uint8Array, limit: number): number {
  const reader = new BinaryReader(bytes);
  let count = 0;
  scanMessage(root, bytes.length, 1);
  return count;

  function scanMessage(desc: DescMessage, length: number, depth: number): void {
    if (depth > maxMessageDepth) throw invalid("request", `is nested deeper than ${maxMessageDepth} messages`);
    for (const end = reader.pos + length; reader.pos < end && count <= limit; ) {
      const [number, wireType] = reader.tag();
      const field = desc.fields.find((candidate) => candidate.number === number);
      if (!field || field.fieldKind === "list" || field.fieldKind === "map") count++;
      if (!field) reader.skip(wireType, number);
      else if (field.fieldKind === "map") scanMapEntry(field, reader.uint32(), depth);
      // A packed number takes at least one byte.
      else if (isPacked(field, wireType)) count += reader.bytes().length;
      else scanValue(field, wireType, depth);
    }
  }

  function scanMapEntry(field: DescField & { fieldKind: "map" }, length: number, depth: number): void {
    for (const end = reader.pos + length; reader.pos < end && count <= limit; ) {
      const [number, wireType] = reader.tag();
      if (number === 2) scanValue(field, wireType, depth);
      else if (number === 1 && wireType === wireTypeOf(field.mapKey)) reader.skip(wireType);
      else throw invalid("request", `${field} has a malformed map entry`);
    }
  }

  function scanValue(field: DescField, wireType: WireType, depth: number): void {
    // The parser ignores the wire type of a known field, so it would read other values than were counted.
    const expected = field.message ? WireType.LengthDelimited : wireTypeOf(field.scalar);
    if (wireType !== expected) throw invalid("request", `${field} must have wire type ${expected}, got ${wireType}`);
    if (field.message) scanMessage(field.message, reader.uint32(), depth + 1);
    else reader.skip(wireType);
  }
}

function wireTypeOf(scalar: ScalarType | undefined): WireType {
  return scalarWireTypes.get(scalar) ?? WireType.Varint;
}

function isPacked({ fieldKind, message, scalar }: DescField, wireType: WireType): boolean {
  return fieldKind === "list" && !message && wireType === WireType.LengthDelimited && wireTypeOf(scalar) !== wireType;
}
