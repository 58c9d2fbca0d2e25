import type { JsonValue } from "@bufbuild/protobuf";
import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { client } from "../../../api/client.ts";
import { isObject, type TimelineStep, valuesOf } from "../../../api/messages.ts";
import { JsonView } from "../../../components/json-view.tsx";
import { QueryView } from "../../../components/query-view.tsx";
import { omitAgentInternals } from "../agent-internals.ts";

interface Change {
  readonly path: string;
  readonly before: JsonValue | undefined;
  readonly after: JsonValue | undefined;
}

const maxChanges = 100;
const maxDepth = 8;

export function StateDiff({ threadId, step }: { threadId: string; step: TimelineStep }): ReactNode {
  const { ns, checkpointId, parentId, nodes } = step;
  const query = useQuery({
    queryKey: ["diff", threadId, ns, checkpointId],
    queryFn: async ({ signal }) => {
      const load = async (id: string) =>
        id
          ? omitAgentInternals(valuesOf((await client.getState({ threadId, ns, checkpointId: id }, { signal })).state))
          : {};
      const [before, after] = await Promise.all([load(parentId), load(checkpointId)]);
      return collectChanges({ path: "state", before, after });
    },
    staleTime: Infinity,
  });
  return (
    <QueryView query={query}>
      {(changes) => (
        <div className="stack padded">
          <p className="muted">
            Step {step.step}, <strong>{nodes.join(", ") || "input"}</strong>. Select a row of the timeline to see
            another step.
          </p>
          {changes.length === 0 && <p>The state did not change.</p>}
          {changes.map(({ path, before, after }) => (
            <div key={path} className="change">
              <code>{path}</code>
              <div>
                {before !== undefined && (
                  <del className="bad">
                    <JsonView value={before} />
                  </del>
                )}
                {after !== undefined && (
                  <ins className="good">
                    <JsonView value={after} />
                  </ins>
                )}
              </div>
            </div>
          ))}
          {changes.length === maxChanges && <p className="muted">Only the first {maxChanges} changes are shown.</p>}
        </div>
      )}
    </QueryView>
  );
}

function collectChanges(change: Change, depth = 0, changes: Change[] = []): Change[] {
  const { path, before, after } = change;
  const areLists = Array.isArray(before) && Array.isArray(after);
  if (depth === maxDepth || !(areLists || (isObject(before) && isObject(after)))) {
    if (before !== after && JSON.stringify(before) !== JSON.stringify(after)) changes.push(change);
    return changes;
  }
  const old = new Map<string, JsonValue>(Object.entries(before as object));
  const current = new Map<string, JsonValue>(Object.entries(after as object));
  for (const key of new Set([...old.keys(), ...current.keys()])) {
    if (changes.length === maxChanges) break;
    collectChanges(
      { path: areLists ? `${path}[${key}]` : `${path}.${key}`, before: old.get(key), after: current.get(key) },
      depth + 1,
      changes,
    );
  }
  return changes;
}
