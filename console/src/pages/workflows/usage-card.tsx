import type { ReactNode } from "react";
import type { WorkflowStats } from "../../api/messages.ts";
import { Card, Table } from "../../components/page.tsx";
import { formatCost } from "../../format.ts";

/** Shows tokens and cost by workflow and model, the most expensive first. */
export function UsageCard({ workflows }: { workflows: readonly WorkflowStats[] }): ReactNode {
  const rows = workflows.flatMap(({ graph, usage }) => usage.map((each) => ({ graph, ...each })));
  if (rows.length === 0) return null;
  return (
    <Card title="Tokens and cost" note="Of the runs that ended in this period">
      <Table columns={["Workflow", "Model", "Calls", "Input tokens", "Output tokens", "Cost"]}>
        {rows
          .sort((a, b) => b.cost - a.cost)
          .map(({ graph, model, calls, inputTokens, outputTokens, cost }) => (
            <tr key={JSON.stringify([graph, model])}>
              <td>{graph}</td>
              <td className="mono">{model}</td>
              <td data-label="Calls">{calls.toLocaleString()}</td>
              <td data-label="Input tokens">{inputTokens.toLocaleString()}</td>
              <td data-label="Output tokens">{outputTokens.toLocaleString()}</td>
              <td data-label="Cost">{formatCost(cost) || <span className="muted">No price</span>}</td>
            </tr>
          ))}
      </Table>
    </Card>
  );
}
