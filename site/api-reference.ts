import { join } from "node:path";
import { env } from "node:process";
import { Application, type Context, Converter, type DeclarationReflection } from "typedoc";
import manifest from "../deno.json" with { type: "json" };

const root = join(import.meta.dirname, "..");
/** These entry points have an effect, and export nothing. */
const programs = ["./worker", "./preload"];
const importNames = new Map(
  Object.entries(manifest.exports)
    .filter(([entry]) => !programs.includes(entry))
    .map(([entry, file]) => [join(root, file), `agentmatic${entry.slice(1)}`]),
);

export async function buildApiReference(output: string): Promise<void> {
  const typedoc = await Application.bootstrap({
    name: "agentmatic API",
    entryPoints: [...importNames.keys()],
    tsconfig: join(root, "tsconfig.build.json"),
    readme: "none",
    excludeInternal: true,
    excludeExternals: true,
    disableSources: true,
    hideGenerator: true,
    useFirstParagraphOfCommentAsSummary: true,
    // The project's own compiler checks the types.
    skipErrorChecking: true,
    validation: false,
    logLevel: "Error",
    groupOrder: ["Functions", "Classes", "Variables", "*"],
    navigation: { includeGroups: true, includeFolders: false },
    navigationLinks: { Manual: env.SITE_BASE || "/" },
  });
  typedoc.converter.on(Converter.EVENT_RESOLVE_BEGIN, (context) => {
    for (const module of context.project.children ?? []) nameModule(context, module);
  });
  const project = await typedoc.convert();
  if (project) await typedoc.generateDocs(project, output);
  if (!project || typedoc.logger.hasErrors()) throw new Error("TypeDoc has failed; its errors are above.");
}

/** Names the module as programs import it. */
function nameModule(context: Context, module: DeclarationReflection): void {
  const symbol = context.getSymbolFromReflection(module)!;
  module.name = importNames.get(symbol.valueDeclaration!.getSourceFile().fileName)!;
}
