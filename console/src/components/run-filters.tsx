/** The filters of the run list, and their conversion to a search request. */
import { useQuery } from "@tanstack/react-query";
import { X } from "lucide-react";
import type { ReactNode } from "react";
import type { RunSearch } from "../api/bulk-actions.ts";
import { client } from "../api/client.ts";
import { RunStatus, statusName } from "../api/messages.ts";
import { formatPreview } from "../format.ts";
import { type Params, setParams, useRoute } from "../router.ts";
import { ChildFilter, excludesChildren, SearchFilters, toSearchRequest } from "./search-controls.tsx";

const { QUEUED, RUNNING, INTERRUPTED, SUCCEEDED, FAILED, DEAD, CANCELLED } = RunStatus;
const statuses = [QUEUED, RUNNING, INTERRUPTED, SUCCEEDED, FAILED, DEAD, CANCELLED];

/** The reasons of `RunWait` that each choice finds. */
const waits: Readonly<Record<string, string[]>> = {
  "an answer": ["answer", "deadline"],
  "a signal": ["signal"],
  "a time": ["sleep", "start", "retry"],
  children: ["child"],
  "its key": ["key"],
  "a limit": ["limit"],
  "its thread": ["thread"],
  "a worker": ["no-worker", "capacity", "residency", "version"],
};

const hourMs = 3_600_000;
/** The error filter offers the errors of this many hours, unless the list is filtered by a period. */
const defaultErrorHours = 168;

export function toRunSearch(params: Params) {
  return {
    ...toSearchRequest(params),
    statuses: statuses.filter((status) => params.status?.split(",").includes(statusName(status))),
    excludeChildren: excludesChildren(params),
    user: params.user,
    waitingFor: waits[params.waiting ?? ""] ?? [],
    endedSinceMs: params.ended ? Date.now() - Number(params.ended) * hourMs : toNumber(params.endedSince),
    endedUntilMs: toNumber(params.endedUntil),
    errorGroup: params.error,
    holdsLine: params.holds,
    waitsInLine: params.waitsIn,
  } satisfies RunSearch;
}

export function RunFilters(): ReactNode {
  const { waiting = "", user, holds, waitsIn, line } = useRoute().params;
  return (
    <SearchFilters statuses={statuses.map(statusName)}>
      <EndFilter />
      <ErrorFilter />
      <select aria-label="Waiting for" value={waiting} onChange={({ target }) => filter({ waiting: target.value })}>
        <option value="">Waiting or not</option>
        {Object.keys(waits).map((name) => (
          <option key={name} value={name}>
            Waiting for {name}
          </option>
        ))}
      </select>
      <ChildFilter noun="runs" />
      {(holds || waitsIn) && (
        <button
          type="button"
          className="chip"
          title="Remove this filter"
          onClick={() => filter({ holds: "", waitsIn: "", line: "" })}
        >
          <span className="one-line">
            {holds ? "Holding" : "In line for"} {line}
          </span>
          <X />
        </button>
      )}
      <input key={`user ${user}`} name="user" aria-label="User" placeholder="User" defaultValue={user} />
    </SearchFilters>
  );
}

function EndFilter(): ReactNode {
  const { ended = "", endedSince, endedUntil } = useRoute().params;
  const isRange = Boolean(endedSince || endedUntil);
  const choose = (choice: string) =>
    filter({
      ended: choice === "range" ? "" : choice,
      endedSince: choice === "range" ? String(Date.now() - 24 * hourMs) : "",
      endedUntil: "",
    });
  return (
    <>
      <select aria-label="Ended" value={isRange ? "range" : ended} onChange={({ target }) => choose(target.value)}>
        <option value="">Ended or not</option>
        <option value="1">Ended in the last hour</option>
        <option value="24">Ended in the last 24 hours</option>
        <option value="168">Ended in the last 7 days</option>
        <option value="range">Ended between</option>
      </select>
      {isRange && <TimeInput label="Ended from" param="endedSince" />}
      {isRange && <TimeInput label="Ended before" param="endedUntil" />}
    </>
  );
}

/** Edits a parameter in Unix milliseconds as a local time. It has no name, so that a search does not round the parameter. */
function TimeInput({ label, param }: { label: string; param: string }): ReactNode {
  const ms = toNumber(useRoute().params[param]);
  const local = ms && new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toJSON()?.slice(0, 16);
  return (
    <input
      key={ms}
      type="datetime-local"
      aria-label={label}
      defaultValue={local || ""}
      onBlur={({ target: { value, defaultValue } }) =>
        value !== defaultValue && filter({ [param]: value && String(Date.parse(value)) })
      }
      onKeyDown={({ key, currentTarget }) => key === "Enter" && currentTarget.blur()}
    />
  );
}

/** Filters the list by error group. It needs a graph, because the server groups the errors of one graph at a time. */
function ErrorFilter(): ReactNode {
  const { params } = useRoute();
  const { graph, error = "", ended, endedSince, endedUntil } = params;
  const { data: groups = [] } = useQuery({
    queryKey: ["failure-groups", graph, ended, endedSince, endedUntil],
    queryFn: async () => {
      const { endedUntilMs: untilMs, endedSinceMs } = toRunSearch(params);
      const sinceMs = endedSinceMs ?? (untilMs ?? Date.now()) - defaultErrorHours * hourMs;
      return (await client.getStats({ graph, sinceMs, untilMs, intervals: 1 })).failures;
    },
    enabled: Boolean(graph),
  });
  return (
    <select aria-label="Error" value={error} onChange={({ target }) => filter({ error: target.value, status: "" })}>
      <option value="">Any error or none</option>
      {!graph && <option disabled>Choose a graph to list its errors</option>}
      {error && !groups.some(({ errorGroup }) => errorGroup === error) && <option value={error}>One error</option>}
      {groups.map(({ errorGroup, message }) => (
        <option key={errorGroup} value={errorGroup}>
          {formatPreview(message)}
        </option>
      ))}
    </select>
  );
}

function filter(changes: Params): void {
  setParams({ ...changes, after: "" });
}

function toNumber(text: string | undefined): number | undefined {
  return text ? Number(text) : undefined;
}
