import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { chatMessagesOf } from "../../api/chat-messages.ts";
import { client } from "../../api/client.ts";
import { RunStatus, type Thread, toMs, toValue } from "../../api/messages.ts";
import { liveRefreshMs, refreshMs, useRun, useThreadState } from "../../api/queries.ts";
import { randomId, sendOnce } from "../../api/send-once.ts";
import { Chat } from "../../components/chat.tsx";
import { ActionDialog } from "../../components/dialogs/action-dialog.tsx";
import { SignalDialog } from "../../components/dialogs/signal-dialog.tsx";
import { type Fields, JsonField, TextField } from "../../components/form.tsx";
import { JsonView } from "../../components/json-view.tsx";
import { IdLink, StatusBadge, Tags } from "../../components/labels.tsx";
import { Facts, Page } from "../../components/page.tsx";
import { PendingInput } from "../../components/pending-input.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { WaitNotice } from "../../components/run-notices.tsx";
import { TabCard } from "../../components/tab-card.tsx";
import { formatTime } from "../../format.ts";
import { href, navigate, useRoute } from "../../router.ts";
import { CheckpointList } from "./checkpoint-list.tsx";

export function ThreadPage({ id }: { id: string }): ReactNode {
  const { checkpoint } = useRoute().params;
  const query = useQuery({
    queryKey: ["thread", id],
    queryFn: async () => (await client.getThread({ threadId: id })).thread!,
    refetchInterval: ({ state }) => (state.data?.status === "busy" ? liveRefreshMs : refreshMs),
  });
  const { data } = query;
  return (
    <Page
      title={`Thread ${id}`}
      note={data && <StatusBadge status={data.status} />}
      actions={data && <ThreadActions thread={data} checkpointId={checkpoint} />}
    >
      <QueryView query={query}>{(thread) => <ThreadContent thread={thread} checkpointId={checkpoint} />}</QueryView>
    </Page>
  );
}

function ThreadContent({ thread, checkpointId }: { thread: Thread; checkpointId: string | undefined }): ReactNode {
  const { threadId, lastRunId, status, metadata = {} } = thread;
  const revision = `${toMs(thread.updatedAt)} ${status}`;
  const query = useThreadState({ threadId, checkpointId }, revision);
  const lastRun = useRun(lastRunId).data;
  const messages = chatMessagesOf(query.data?.values ?? null);
  return (
    <>
      <Facts
        facts={{
          Graph: thread.graph,
          Created: formatTime(toMs(thread.createdAt)),
          "Last run": <IdLink page="runs" id={lastRunId} />,
          Runs: <a href={href("runs", { thread: threadId })}>Show all</a>,
          Metadata: Object.keys(metadata).length > 0 && <Tags values={metadata} />,
        }}
      />
      {lastRun?.status === RunStatus.QUEUED && <WaitNotice waiting={lastRun.waiting} />}
      <div className="split">
        <CheckpointList threadId={threadId} revision={revision} selectedId={checkpointId ?? query.data?.checkpointId} />
        <div className="stack">
          <QueryView query={query}>
            {(state) => (
              <>
                {!checkpointId && <PendingInput thread={thread} state={state} isOutdated={query.isPlaceholderData} />}
                <TabCard
                  panels={{
                    conversation: messages.length > 0 && <Chat messages={messages} />,
                    state: (
                      <div className="padded">
                        <JsonView value={state.values} />
                      </div>
                    ),
                  }}
                />
              </>
            )}
          </QueryView>
        </div>
      </div>
    </>
  );
}

function ThreadActions({ thread, checkpointId }: { thread: Thread; checkpointId: string | undefined }): ReactNode {
  const { threadId, lastRunId } = thread;
  const base = checkpointId ? "the selected checkpoint" : "the latest checkpoint";
  const edit = async ({ values, asNode }: Fields) => {
    const request = { threadId, checkpointId, asNode, values: toValue(JSON.parse(values!)) };
    await sendOnce({
      identity: ["edit", request],
      title: `Edit the state of ${threadId}`,
      prepare: () => randomId(threadId),
      send: (runId) => client.updateState({ ...request, options: { runId } }),
    });
    navigate("threads", { id: threadId });
  };
  const fork = async ({ newThreadId }: Fields) => {
    const created = await sendOnce({
      identity: ["fork", threadId, checkpointId, newThreadId],
      title: `Fork the thread ${threadId}`,
      async prepare() {
        // Fork would take an earlier fork of this thread for a repeated request, and copy nothing.
        if (newThreadId && (await client.getThread({ threadId: newThreadId }).catch(() => undefined)))
          throw new Error(`Thread ${newThreadId} already exists. Choose another ID.`);
        return newThreadId || randomId(threadId);
      },
      send: (id) => client.fork({ threadId, checkpointId, newThreadId: id }),
    });
    navigate("threads", { id: created.threadId });
  };
  const remove = async () => {
    await client.deleteThread({ threadId });
    navigate("threads");
  };
  return (
    <>
      <SignalDialog threadId={threadId} runId={lastRunId} />
      <ActionDialog label="Edit state" title="Edit state" confirm="Save checkpoint" action={edit}>
        <p>
          The update is applied to {base} as if a node had returned it, so reducers run. The result becomes the thread's
          current state.
        </p>
        <JsonField label="Update" name="values" />
        <TextField label="As node" name="asNode" placeholder="The node that wrote last" />
      </ActionDialog>
      <ActionDialog label="Fork" title="Fork this thread" confirm="Create fork" action={fork}>
        <p>A new thread starts from {base}. This one does not change.</p>
        <TextField label="New thread ID" name="newThreadId" placeholder="Generated" />
      </ActionDialog>
      <ActionDialog label="Delete" tone="danger" title={`Delete ${threadId}?`} confirm="Delete thread" action={remove}>
        <p>Its checkpoints and runs are deleted. This cannot be undone.</p>
      </ActionDialog>
    </>
  );
}
