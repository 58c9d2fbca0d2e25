import { type Timestamp, timestampMs } from "@bufbuild/protobuf/wkt";

/** Returns `{ [name]: text }`, or `{}` if the text is empty. */
export function optionalString<Name extends string>(name: Name, text: string): { readonly [key in Name]?: string } {
  return (text === "" ? {} : { [name]: text }) as { readonly [key in Name]?: string };
}

/** Returns `{ [name]: count }`, or `{}` if the count is 0. */
export function optionalNumber<Name extends string>(name: Name, count: number): { readonly [key in Name]?: number } {
  return (count === 0 ? {} : { [name]: count }) as { readonly [key in Name]?: number };
}

/** Returns `{ [name]: bytes }`, or `{}` if there are no bytes. */
export function optionalBytes<Name extends string>(
  name: Name,
  bytes: Uint8Array,
): { readonly [key in Name]?: Uint8Array } {
  return (bytes.length === 0 ? {} : { [name]: bytes }) as { readonly [key in Name]?: Uint8Array };
}

export function msOf(at: Timestamp | undefined): number {
  return at ? timestampMs(at) : 0;
}
