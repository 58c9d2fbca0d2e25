/** Filters and paging for runs and threads. Their state is in the URL. */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { PropsWithChildren, ReactNode } from "react";
import { pageSize, useGraphs } from "../api/queries.ts";
import { type Params, setParams, useRoute } from "../router.ts";
import { parseFilter, withFields } from "./form.tsx";

export function toSearchRequest({ graph, thread, metadata, hours, after }: Params) {
  const filter = {
    graph,
    threadId: thread,
    metadataText: parseFilter(metadata, String) ?? {},
    since: hours ? timestampFromMs(Date.now() - Number(hours) * 3_600_000) : undefined,
  };
  return { filter, after, limit: pageSize };
}

export function SearchFilters({ statuses, children }: PropsWithChildren<{ statuses: readonly string[] }>): ReactNode {
  const { status = "", graph = "", hours = "", thread, metadata } = useRoute().params;
  const graphs = new Set([...(useGraphs().data ?? []).map(({ name }) => name), graph].filter(Boolean));
  const filter = (changes: Params) => setParams({ ...changes, after: "" });
  // An error group, a key and a limit all belong to the graph that they were chosen for.
  const chooseGraph = (name: string) => filter({ graph: name, error: "", holds: "", waitsIn: "", line: "" });
  return (
    <search className="stack">
      <div className="tabs">
        {["", ...statuses].map((name) => (
          <button
            type="button"
            key={name}
            aria-pressed={status.split(",").includes(name)}
            onClick={() => filter({ status: name })}
          >
            {name || "all"}
          </button>
        ))}
      </div>
      <form className="row" onSubmit={withFields(filter)}>
        <select aria-label="Graph" value={graph} onChange={({ target }) => chooseGraph(target.value)}>
          <option value="">All graphs</option>
          {[...graphs].map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <select aria-label="Created" value={hours} onChange={({ target }) => filter({ hours: target.value })}>
          <option value="">Created at any time</option>
          <option value="1">Created in the last hour</option>
          <option value="24">Created in the last 24 hours</option>
          <option value="168">Created in the last 7 days</option>
        </select>
        {children}
        <input
          key={`thread ${thread}`}
          name="thread"
          aria-label="Thread ID"
          placeholder="Thread ID"
          defaultValue={thread}
        />
        <input
          key={`metadata ${metadata}`}
          name="metadata"
          aria-label="Metadata"
          placeholder="Metadata: key=value"
          pattern=".+=.*"
          defaultValue={metadata}
        />
        <button type="submit">Search</button>
      </form>
    </search>
  );
}

/** Children are left out unless the user asks for them. A requested thread may be a child's. */
export function excludesChildren({ children, thread }: Params): boolean {
  return !children && !thread;
}

export function ChildFilter({ noun }: { noun: "runs" | "threads" }): ReactNode {
  const { children = "" } = useRoute().params;
  return (
    <select
      aria-label={`Child ${noun}`}
      value={children}
      onChange={({ target }) => setParams({ children: target.value, after: "" })}
    >
      <option value="">Without child {noun}</option>
      <option value="include">With child {noun}</option>
    </select>
  );
}

export function Pager({ next }: { next: string }): ReactNode {
  const { after } = useRoute().params;
  if (!after && !next) return null;
  return (
    <div className="row end padded">
      <button type="button" disabled={!after} onClick={() => setParams({ after: "" })}>
        Newest
      </button>
      <button type="button" disabled={!next} onClick={() => setParams({ after: next })}>
        Older
      </button>
    </div>
  );
}
