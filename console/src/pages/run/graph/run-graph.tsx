import { type ReactNode, useMemo } from "react";
import { baseVersion } from "../../../../../src/run/versions/graph-version.ts";
import type { Run, TimelineStep } from "../../../api/messages.ts";
import { useGraphs } from "../../../api/queries.ts";
import { GraphView } from "../../../components/graph-view.tsx";
import { Card } from "../../../components/page.tsx";
import { setParams, useRoute } from "../../../router.ts";
import { findSubgraphCalls, type SubgraphCall } from "../subgraph-calls.ts";
import { tracePath } from "./trace-path.ts";

/** Later calls are reached through the timeline. */
const maxListedCalls = 100;

/** The path through the root graph, or through the subgraph call that the URL selects. */
export function RunGraph({ run, steps }: { run: Run; steps: readonly TimelineStep[] }): ReactNode {
  const { subgraph = "" } = useRoute().params;
  const graphs = useGraphs().data;
  const calls = useMemo(() => findSubgraphCalls(steps), [steps]);
  const call = calls.get(subgraph);
  const root = graphs?.findLast(
    ({ name, version }) => name === run.graph?.name && baseVersion(version) === baseVersion(run.graph.version),
  );
  const graph = call ? root?.subgraphs.find(({ path }) => path === call.path.join("|")) : root;
  const path = useMemo(() => tracePath(run, steps, graph, call?.ns), [run, steps, graph, call]);
  const listed = [...calls.values()].filter((other, index) => index < maxListedCalls || other === call);
  const picker = calls.size > 0 && (
    <select
      aria-label="Subgraph"
      value={call?.ns ?? ""}
      onChange={({ target }) => setParams({ subgraph: target.value })}
    >
      <option value="">{run.graph?.name}</option>
      {listed.map((other) => (
        <option key={other.ns} value={other.ns}>
          {labelOf(other, listed)}
        </option>
      ))}
    </select>
  );
  return (
    <Card title="Graph" actions={picker}>
      <GraphView graph={graph} path={path} />
    </Card>
  );
}

function labelOf(call: SubgraphCall, listed: readonly SubgraphCall[]): string {
  const namesakes = listed.filter(({ name }) => name === call.name);
  const label = [...call.path.slice(0, -1), call.name].join(" › ");
  return namesakes.length > 1 ? `${label} #${namesakes.indexOf(call) + 1}` : label;
}
