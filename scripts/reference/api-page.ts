import { SymbolFlags } from "typescript/unstable/sync";
import manifest from "../../deno.json" with { type: "json" };
import { code, page } from "./markdown.ts";
import { printDeclaration } from "./signatures.ts";
import type { SourceTypes } from "./source-types.ts";

/** The types that most programs use, which are shown with their members. */
const expandedTypes = ["ChildRunContext", "Entrypoint", "InvokeConfig", "NodeContext", "ToolOptions", "RunsApi"];
/** Exports whose members are declared by a type that is not exported, with that type's name and file. */
const memberSources: Readonly<Record<string, readonly [name: string, file: string]>> = {
  AgentBuilder: ["BaseAgentBuilder", "src/sdk/agent/base-agent-builder.ts"],
  Annotation: ["AnnotationFunction", "src/engine/graph/state/channels.ts"],
  Coordinator: ["BaseCoordinator", "adapters/cluster/base-coordinator.ts"],
  StateGraph: ["GraphBuilder", "src/engine/graph/graph-builder.ts"],
};

/** The entry points that export nothing, or only generated code. */
const summaries: Readonly<Record<string, string>> = {
  "./worker": "Importing this module runs `agentmatic-worker`.",
  "./preload":
    "Importing this module loads `.env`, and installs the outbound guard and the clock and random values of workflows.",
  "./rpc":
    "The descriptors of `RunService` and `WorkerService`, with every message and enum of the [proto files](../../proto/agentmatic/v1), for [gRPC-web and other RPC clients](../backend/grpc-web.md).",
};

export function apiPage(types: SourceTypes): string {
  return page(
    "API exports",
    "The signatures of each entry point, without `readonly` and type constraints. [Options](options.md) describes the fields of option types. Your editor shows the full TSDoc, with defaults and errors.",
    ...Object.entries(manifest.exports).flatMap(([entry, file]) => [
      `## agentmatic${entry.slice(1)}`,
      ...(summaries[entry] ? [summaries[entry]] : listExports(types, file)),
    ]),
  );
}

function listExports(types: SourceTypes, file: string): string[] {
  const saver = types.checker.getDeclaredTypeOfSymbol(types.exportsOf("src/mod.ts").get("Saver")!);
  const saverMethods = types.checker.getPropertiesOfType(saver).map(({ name }) => name);
  const declarations: string[] = [];
  const typeNames: string[] = [];
  for (const [name, symbol] of [...types.exportsOf(file)].sort(([a], [b]) => a.localeCompare(b, "en"))) {
    const isExpanded = name === "Saver" ? file === manifest.exports["./storage"] : expandedTypes.includes(name);
    if (symbol.flags & SymbolFlags.Value || isExpanded) {
      const declaration = printDeclaration(
        name,
        symbol,
        (member) => name.endsWith("Saver") && saverMethods.includes(member),
      );
      const summary = firstSentence(types.documentation(symbol));
      declarations.push(summary ? `// ${summary}\n${declaration}` : declaration);
      const [source, sourceFile] = memberSources[name] ?? [];
      if (source) declarations.push(printDeclaration(source, types.exportsOf(sourceFile!).get(source)!));
    } else typeNames.push(name);
  }
  const block = ["```ts", ...declarations, "```"].join("\n");
  return [block, ...(typeNames.length > 0 ? [`Types: ${typeNames.map(code).join(", ")}.`] : [])];
}

function firstSentence(text: string): string {
  return text.split(/\n\n|(?<=\.)\s+(?=[A-Z`])/)[0]!.replace(/\s+/g, " ");
}
