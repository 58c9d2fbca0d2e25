import { type ReactNode, useState } from "react";
import { chatMessagesOf } from "../api/chat-messages.ts";
import { client } from "../api/client.ts";
import { type SearchThreadsResponse, type Thread, toMs } from "../api/messages.ts";
import { pageSize, useSearch, useThreadState } from "../api/queries.ts";
import { Chat } from "../components/chat.tsx";
import { JsonView } from "../components/json-view.tsx";
import { IdLink } from "../components/labels.tsx";
import { Card, Page } from "../components/page.tsx";
import { PendingInput } from "../components/pending-input.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { Pager } from "../components/search-controls.tsx";
import { formatTime, shortId } from "../format.ts";
import { href, useRoute } from "../router.ts";

export function InboxPage(): ReactNode {
  const { after } = useRoute().params;
  const query = useSearch(["inbox", after], () =>
    client.searchThreads({ statuses: ["interrupted"], inbox: true, after, limit: pageSize }),
  );
  return (
    <Page title="Inbox" note="Threads that wait for an approval or an answer">
      <QueryView query={query}>{(page) => <Inbox {...page} />}</QueryView>
      <Pager next={query.data?.next ?? ""} />
    </Page>
  );
}

function Inbox({ threads }: SearchThreadsResponse): ReactNode {
  // A request that arrives later must not replace the one that the user is about to approve.
  const [firstId] = useState(threads[0]?.threadId);
  const { after, thread: selectedId = firstId } = useRoute().params;
  const selected = threads.find(({ threadId }) => threadId === selectedId);
  if (threads.length === 0)
    return (
      <div className="card">
        <Empty title="Nothing is waiting">Interrupts and tool approvals appear here.</Empty>
      </div>
    );
  return (
    <div className="split">
      <nav className="card choices" aria-label="Waiting threads">
        {threads.map(({ threadId, graph, updatedAt }) => (
          <a key={threadId} href={href("inbox", { after, thread: threadId })} aria-current={threadId === selectedId}>
            <strong>{shortId(threadId)}</strong>
            <span className="muted">
              {graph} · {formatTime(toMs(updatedAt))}
            </span>
          </a>
        ))}
      </nav>
      <div className="stack">
        {selected ? (
          <InboxItem key={selectedId} thread={selected} />
        ) : (
          <Empty title="Select a thread">Answered threads leave the list.</Empty>
        )}
      </div>
    </div>
  );
}

function InboxItem({ thread }: { thread: Thread }): ReactNode {
  const query = useThreadState({ threadId: thread.threadId }, thread.lastRunId);
  const messages = chatMessagesOf(query.data?.values ?? null);
  return (
    <QueryView query={query}>
      {(state) => (
        <>
          <PendingInput thread={thread} state={state} />
          <Card
            title={messages.length > 0 ? "Conversation" : "State"}
            actions={<IdLink page="threads" id={thread.threadId} />}
          >
            {messages.length > 0 ? (
              <Chat messages={messages} last={6} />
            ) : (
              <div className="padded">
                <JsonView value={state.values} />
              </div>
            )}
          </Card>
        </>
      )}
    </QueryView>
  );
}
