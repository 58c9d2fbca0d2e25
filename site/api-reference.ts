import { join } from "node:path";
import { env } from "node:process";
import {
  Application,
  type Context,
  Converter,
  type DeclarationReflection,
  type ProjectReflection,
  Renderer,
} from "typedoc";
import manifest from "../deno.json" with { type: "json" };

const root = join(import.meta.dirname, "..");
const base = env.SITE_BASE || "/";
/** What the manual calls a value of each of these types. */
const variableNames = new Map<string, string>([
  ...["Node", "ChildRun", "Log", "Patch", "Progress"].map((part) => [`${part}Context`, "ctx"] as const),
  ["App", "app"],
  ["RunsApi", "runs"],
  ["SubmittedRun", "run"],
]);
/** These entry points have an effect, and export nothing. */
const programs = ["./worker", "./preload"];
const importNames = new Map(
  Object.entries(manifest.exports)
    .filter(([entry]) => !programs.includes(entry))
    .map(([entry, file]) => [join(root, file), `agentmatic${entry.slice(1)}`]),
);

/** Returns the address of each exported name, of each static method, and of the members of `ctx` and `app`. */
export async function buildApiReference(output: string): Promise<Map<string, string>> {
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
    navigationLinks: { Manual: base },
  });
  typedoc.converter.on(Converter.EVENT_RESOLVE_BEGIN, (context) => {
    for (const module of context.project.children ?? []) nameModule(context, module);
  });
  const project = await typedoc.convert();
  const links = new Map<string, string>();
  typedoc.renderer.on(Renderer.EVENT_END, () => {
    for (const [name, declaration] of listNames(project!))
      if (!links.has(name)) links.set(name, `${base}api/${typedoc.renderer.router!.getFullUrl(declaration)}`);
  });
  if (project) await typedoc.generateDocs(project, output);
  if (!project || typedoc.logger.hasErrors()) throw new Error("TypeDoc has failed; its errors are above.");
  return links;
}

function* listNames(project: ProjectReflection): Generator<[string, DeclarationReflection]> {
  for (const exported of project.children!.flatMap((module) => module.children ?? [])) {
    // A name that several entry points export is documented under one of them.
    if (exported.isReference()) continue;
    yield [exported.name, exported];
    for (const member of exported.children ?? [])
      yield [`${variableNames.get(exported.name) ?? exported.name}.${member.name}`, member];
  }
}

/** Names the module as programs import it. */
function nameModule(context: Context, module: DeclarationReflection): void {
  const symbol = context.getSymbolFromReflection(module)!;
  module.name = importNames.get(symbol.valueDeclaration!.getSourceFile().fileName)!;
}
