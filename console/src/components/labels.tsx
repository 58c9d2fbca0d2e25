import type { ReactNode } from "react";
import { shortId } from "../format.ts";
import { href } from "../router.ts";

const tones: Readonly<Record<string, string>> = {
  succeeded: "good",
  healthy: "good",
  running: "info",
  waiting: "info",
  busy: "info",
  interrupted: "warn",
  draining: "warn",
  failed: "bad",
  dead: "bad",
  error: "bad",
  unhealthy: "bad",
};

export function StatusBadge({ status }: { status: string }): ReactNode {
  return <span className={`badge ${tones[status] ?? "neutral"}`}>{status}</span>;
}

export function IdLink({ page, id }: { page: "runs" | "threads"; id: string }): ReactNode {
  return id ? (
    <a className="mono" href={href(page, { id })} title={id}>
      {shortId(id)}
    </a>
  ) : (
    "–"
  );
}

export function Tags({ values }: { values: object | undefined }): ReactNode {
  return Object.entries(values ?? {}).map(([key, value]) => (
    <span className="tag" key={key}>
      {key}: {typeof value === "string" ? value : JSON.stringify(value)}
    </span>
  ));
}
