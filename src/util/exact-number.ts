import { readProperty } from "./read-property.ts";

/**
 * Returns the digits of a BSON `Decimal128` or `Long`, or of the `Long` that gRPC clients return. Their fields hold only bits, and a
 * number would round them.
 */
export function readExactNumber(value: object): string | undefined {
  const bsonType = readProperty(value, "_bsontype");
  // A BSON `Timestamp` extends `Long`, but has its value in the getters `t` and `i`.
  const isLong = readProperty(value, "__isLong__") === true && bsonType !== "Timestamp";
  return isLong || bsonType === "Decimal128" ? value.toString() : undefined;
}
