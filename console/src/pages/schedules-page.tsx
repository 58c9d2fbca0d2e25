import type { JsonValue } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { client, hasCode } from "../api/client.ts";
import { fromValue, type Schedule, toMs, toValue } from "../api/messages.ts";
import { refreshMs, useGraphs } from "../api/queries.ts";
import { randomId, sendOnce } from "../api/send-once.ts";
import { ContextFields, toRunOptions } from "../components/context-fields.tsx";
import { ActionDialog } from "../components/dialogs/action-dialog.tsx";
import { type Fields, JsonField, TextField } from "../components/form.tsx";
import { JsonView } from "../components/json-view.tsx";
import { IdLink } from "../components/labels.tsx";
import { Page, Table } from "../components/page.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { useFirst } from "../components/use-first.ts";
import { formatPreview, formatTime, withLocalTimes } from "../format.ts";
import { navigate } from "../router.ts";

export function SchedulesPage(): ReactNode {
  const query = useQuery({
    queryKey: ["schedules"],
    queryFn: () => client.listSchedules({}),
    refetchInterval: refreshMs,
  });
  const create = (
    <ActionDialog label="New schedule" tone="primary" title="New schedule" confirm="Create" action={createSchedule}>
      <ScheduleFields />
    </ActionDialog>
  );
  return (
    <Page title="Schedules" actions={create}>
      <div className="card">
        <QueryView query={query}>
          {({ schedules }) =>
            schedules.length === 0 ? (
              <Empty title="No schedules">A schedule starts a run at each tick of a cron expression.</Empty>
            ) : (
              <Table columns={["Schedule", "When", "Input", "Next run (local time)", "Last run", "Actions"]}>
                {schedules.map((schedule) => (
                  <ScheduleRow key={schedule.scheduleId} {...schedule} />
                ))}
              </Table>
            )
          }
        </QueryView>
      </div>
    </Page>
  );
}

function ScheduleRow(schedule: Schedule): ReactNode {
  const { scheduleId, run, cron, timeZone, overlap, next, paused, declared, lastRunId, skipped, problem } = schedule;
  return (
    <tr className="wrapping-row schedule-row">
      <td>
        <strong>{scheduleId}</strong>
        <div className="muted">
          {run?.graph} {declared && <span className="tag">Declared in code</span>}
        </div>
      </td>
      <td>
        <code className="tag">{cron || "once"}</code>
        <div className="muted">
          {cron && (timeZone || "UTC")}
          {overlap === "skip" && ", no overlap"}
        </div>
      </td>
      <td className="fill" data-label="Input">
        {run?.input ? <InputPreview input={fromValue(run.input, "")} /> : "–"}
      </td>
      <td data-label="Next run">{paused ? "Paused" : formatTime(toMs(next))}</td>
      <td data-label="Last run">
        <IdLink page="runs" id={lastRunId} />
        {skipped && <div className="muted">Skipped {formatTime(toMs(skipped))}</div>}
        {problem && <div className="error-text">{withLocalTimes(problem)}</div>}
      </td>
      <td className="narrow">
        <ScheduleActions {...schedule} />
      </td>
    </tr>
  );
}

function InputPreview({ input }: { input: JsonValue }): ReactNode {
  return (
    <details>
      <summary className="mono">{formatPreview(JSON.stringify(input))}</summary>
      <JsonView value={input} />
    </details>
  );
}

/** A declared schedule cannot be deleted here, because its code would store it again. */
function ScheduleActions({ scheduleId, run, cron, paused, declared }: Schedule): ReactNode {
  const runNow = async () => {
    const started = await sendOnce({
      identity: ["run-schedule", scheduleId],
      title: `Run ${scheduleId} now`,
      prepare: randomId,
      send: (idempotencyKey) => client.runSchedule({ scheduleId, idempotencyKey }),
    });
    navigate("runs", { id: started.run!.runId });
  };
  return (
    <>
      {cron && (
        <ActionDialog label="Run now" title={`Run ${scheduleId} now?`} confirm="Start run" action={runNow}>
          <p>
            This starts one more run of {run?.graph}. The schedule {paused ? "stays paused" : "keeps its times"}.
          </p>
          {run?.input && <JsonView value={fromValue(run.input, "")} />}
        </ActionDialog>
      )}{" "}
      <ActionDialog
        label={paused ? "Resume" : "Pause"}
        title={`${paused ? "Resume" : "Pause"} ${scheduleId}?`}
        confirm={paused ? "Resume schedule" : "Pause schedule"}
        action={() => (paused ? client.resumeSchedule({ scheduleId }) : client.pauseSchedule({ scheduleId }))}
      >
        <p>Ticks that fall into a pause start no run. Runs that have already started continue.</p>
      </ActionDialog>{" "}
      {!declared && (
        <ActionDialog
          label="Delete"
          tone="danger"
          title={`Delete ${scheduleId}?`}
          confirm="Delete schedule"
          action={() => deleteSchedule(scheduleId)}
        >
          <p>Runs that it has already started continue.</p>
        </ActionDialog>
      )}
    </>
  );
}

function ScheduleFields(): ReactNode {
  const names = new Set(useFirst(useGraphs().data)?.map(({ name }) => name));
  return (
    <>
      <TextField label="Name" name="scheduleId" required />
      <label className="field">
        Graph
        <select name="graph" required>
          {[...names].map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <TextField label="Cron expression" name="cron" placeholder="0 7 * * 1-5" required />
      <TextField label="Time zone" name="timeZone" defaultValue={Intl.DateTimeFormat().resolvedOptions().timeZone} />
      <label className="field">
        While the previous run is unfinished
        <select name="overlap">
          <option value="allow">Start another run</option>
          <option value="skip">Skip the tick</option>
        </select>
      </label>
      <JsonField label="Input" name="input" />
      <p className="muted">A server without the graph's code cannot check the input. Try it with "Run now".</p>
      <ContextFields />
    </>
  );
}

function deleteSchedule(scheduleId: string): Promise<void> {
  return sendOnce({
    identity: ["delete-schedule", scheduleId],
    title: `Delete the schedule ${scheduleId}`,
    prepare: () => null,
    async send(_keys, isRepeat) {
      await client.deleteSchedule({ scheduleId }).catch((error: unknown) => {
        // A repeated request finds that its first copy has deleted the schedule.
        if (!(isRepeat && hasCode(error, Code.NotFound))) throw error;
      });
    },
  });
}

function createSchedule(fields: Fields): Promise<unknown> {
  const { scheduleId, graph, cron, timeZone, overlap, input } = fields;
  const run = { graph, input: toValue(JSON.parse(input!)), options: toRunOptions(fields) };
  return sendOnce({
    identity: ["create-schedule", fields],
    title: `Create the schedule ${scheduleId}`,
    async prepare() {
      // PutSchedule would replace it without asking.
      const { schedules } = await client.listSchedules({});
      if (schedules.some((schedule) => schedule.scheduleId === scheduleId))
        throw new Error(`Schedule ${scheduleId} already exists. Choose another name.`);
    },
    send: () => client.putSchedule({ schedule: { scheduleId, cron, timeZone, overlap, run } }),
  });
}
