import { join } from "node:path";
import { env } from "node:process";
import { Application, Comment, CommentTag, type Context, Converter, type DeclarationReflection } from "typedoc";
import ts from "typescript";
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
    groupOrder: ["Functions", "Classes", "Variables", "*", "Deprecated"],
    navigation: { includeGroups: true, includeFolders: false },
    navigationLinks: { Manual: env.SITE_BASE || "/" },
  });
  typedoc.converter.on(Converter.EVENT_RESOLVE_BEGIN, (context) => {
    for (const module of context.project.children ?? []) arrangeModule(context, module);
  });
  const project = await typedoc.convert();
  if (project) await typedoc.generateDocs(project, output);
  if (!project || typedoc.logger.hasErrors()) throw new Error("TypeDoc has failed; its errors are above.");
}

/** Names the module as programs import it, and moves its deprecated names into a group of their own. */
function arrangeModule(context: Context, module: DeclarationReflection): void {
  const symbol = context.getSymbolFromReflection(module)!;
  module.name = importNames.get(symbol.valueDeclaration!.getSourceFile().fileName)!;
  const exports = context.programs[0]!.getTypeChecker().getExportsOfModule(symbol);
  for (const child of module.children ?? []) {
    // TypeDoc misses a tag on a re-export, which deprecates the name only in this entry point.
    const declaration = exports.find(({ name }) => name === child.name)?.declarations?.[0];
    const tag = declaration && ts.isExportSpecifier(declaration) ? ts.getJSDocDeprecatedTag(declaration) : undefined;
    if (!tag && !child.isDeprecated()) continue;
    if (tag) addTag(child, "@remarks", `Deprecated in ${module.name}. ${ts.getTextOfJSDocComment(tag.comment) ?? ""}`);
    addTag(child, "@group", "Deprecated");
  }
}

function addTag(reflection: DeclarationReflection, name: `@${string}`, text: string): void {
  reflection.comment ??= new Comment();
  reflection.comment.blockTags.push(new CommentTag(name, [{ kind: "text", text }]));
}
