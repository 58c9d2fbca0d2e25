/** Loads Mermaid's parser and an XML parser from tools/mermaid. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { requirePackages } from "../../../support/tools.ts";

export interface Flowchart {
  /** The displayed text and classes of each vertex, by ID. */
  readonly vertices: ReadonlyMap<string, { readonly text: string; readonly classes: readonly string[] }>;
  readonly edges: readonly {
    readonly from: string;
    readonly to: string;
    readonly text: string;
    readonly stroke: string;
  }[];
  readonly groups: readonly { readonly id: string; readonly title: string; readonly members: readonly string[] }[];
  readonly description: string;
}

export interface Parsers {
  /** Throws if Mermaid rejects the text. */
  readMermaid(text: string): Promise<Flowchart>;
  /** Throws if the XML is not well-formed. */
  readXml(text: string): XmlElement;
}

export interface XmlElement {
  readonly tagName: string;
  readonly textContent: string;
  readonly children: Iterable<XmlElement>;
  getAttribute(name: string): string | null;
  getAttributeNames(): string[];
  querySelectorAll(selector: string): Iterable<XmlElement>;
}

export async function loadParsers(): Promise<Parsers> {
  const folder = requirePackages("mermaid");
  const load = (...path: string[]) => import(pathToFileURL(join(folder, ...path)).href);
  const { JSDOM } = await load("jsdom", "lib", "api.js").then((module) => module.default ?? module);
  const { window } = new JSDOM("");
  // Mermaid needs a global document at load time to sanitize labels.
  Object.assign(globalThis, { window, document: window.document });
  const { default: mermaid } = await load("mermaid", "dist", "mermaid.core.mjs");
  return {
    async readMermaid(text) {
      await mermaid.parse(text);
      const diagram = await mermaid.mermaidAPI.getDiagramFromText(text);
      return flowchartOf(diagram.db);
    },
    readXml(text) {
      const element = new window.DOMParser().parseFromString(text, "image/svg+xml").documentElement;
      if (element.tagName !== "svg") throw new Error(element.textContent);
      return element;
    },
  };
}

interface Database {
  getVertices(): Map<string, { text?: string; classes: string[] }>;
  getEdges(): { start: string; end: string; text: string; stroke: string }[];
  getSubGraphs(): { id: string; title: string; nodes: string[]; classes: string[] }[];
  getAccDescription(): string;
}

function flowchartOf(db: Database): Flowchart {
  const groups = db.getSubGraphs();
  const isGroup = new Set(groups.map(({ id }) => id));
  const vertices = [...db.getVertices()].filter(([id]) => !isGroup.has(id));
  return {
    vertices: new Map(
      [...vertices, ...groups.map((group) => [group.id, { ...group, text: group.title }] as const)].map(
        ([id, { text = "", classes }]) => [id, { text: decodeEntities(text), classes }],
      ),
    ),
    edges: db
      .getEdges()
      .map(({ start, end, text, stroke }) => ({ from: start, to: end, text: decodeEntities(text), stroke })),
    groups: groups.map(({ id, title, nodes }) => ({ id, title: decodeEntities(title), members: nodes })),
    description: db.getAccDescription(),
  };
}

/** Decodes entities as Mermaid's `decodeEntities` and then a browser would. */
function decodeEntities(text: string): string {
  return text.replace(/ﬂ°°(\d+)¶ß/g, (_all, code) => String.fromCodePoint(Number(code)));
}
