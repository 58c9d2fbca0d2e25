/** Every server needs the policies of collections, but few export personal data. */
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";
import type { ExportReader } from "./collection-policy.ts";

type ExportedContent = typeof import("./exported-content.ts");

export const loadExportedContent: LazyModule<ExportedContent> = lazyImport(() => import("./exported-content.ts"));

export function lazyExporter(
  name: Exclude<keyof ExportedContent, "exportRun" | "parseWireValue">,
): (document: StoredDocument, reader: ExportReader) => Promise<object | undefined> {
  return async (document, reader) => (await loadExportedContent())[name](document, reader);
}
