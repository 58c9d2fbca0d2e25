import { type ReactNode, useState } from "react";
import { chatMessagesOf } from "../api/chat-messages.ts";
import { type SearchThreadsResponse, type Thread, toMs } from "../api/messages.ts";
import { useInbox, useListedRun, useThreadState } from "../api/queries.ts";
import { Chat } from "../components/chat.tsx";
import { isQuestion, summarizeInterrupt } from "../components/interrupt-card.tsx";
import { JsonView } from "../components/json-view.tsx";
import { IdLink } from "../components/labels.tsx";
import { Card, Page } from "../components/page.tsx";
import { PendingInput } from "../components/pending-input.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { Pager } from "../components/search-controls.tsx";
import { useSeen } from "../components/use-seen.ts";
import { formatTime, shortId } from "../format.ts";
import { href, useRoute } from "../router.ts";

export function InboxPage(): ReactNode {
  const { after } = useRoute().params;
  const query = useInbox(after);
  return (
    <Page title="Inbox" note="Threads that wait for an approval or an answer">
      {/* The menu's copy of the list is too old to choose the first request from. */}
      <QueryView query={query}>{(page) => query.isFetchedAfterMount && <Inbox {...page} />}</QueryView>
      <Pager next={query.data?.next ?? ""} />
    </Page>
  );
}

function Inbox({ threads }: SearchThreadsResponse): ReactNode {
  // A request that arrives later must not replace the one that the user is about to approve.
  const [firstId] = useState(threads[0]?.threadId);
  const { thread: selectedId = firstId } = useRoute().params;
  const selected = threads.find(({ threadId }) => threadId === selectedId);
  // A thread leaves the list while it checks an answer. Its forms stay, hidden, in case it comes back.
  const [latest, setLatest] = useState(selected);
  if (selected && selected !== latest) setLatest(selected);
  return (
    <>
      {threads.length === 0 && (
        <div className="card">
          <Empty title="Nothing is waiting">Questions and tool approvals appear here.</Empty>
        </div>
      )}
      <div className="split" hidden={threads.length === 0}>
        <nav className="card choices inbox-list" aria-label="Waiting threads">
          {threads.map((thread) => (
            <InboxRow key={thread.threadId} thread={thread} isSelected={thread === selected} />
          ))}
        </nav>
        <div className="stack">
          {!selected && <Empty title="Select a thread">Answered threads leave the list.</Empty>}
          <div hidden={!selected}>
            {latest && <InboxItem key={latest.threadId} thread={selected ?? { ...latest, status: "busy" }} />}
          </div>
        </div>
      </div>
    </>
  );
}

function InboxRow({ thread, isSelected }: { thread: Thread; isSelected: boolean }): ReactNode {
  const { threadId, graph, updatedAt } = thread;
  const { after } = useRoute().params;
  const [ref, isSeen] = useSeen();
  const requester = useRequester(thread, isSeen);
  return (
    <a ref={ref} href={href("inbox", { after, thread: threadId })} aria-current={isSelected}>
      {isSeen && <FirstQuestion thread={thread} />}
      <span className="one-line">
        {shortId(threadId)} <span className="muted">· {graph}</span>
      </span>
      <small className="muted">
        {requester && `${requester} · `}
        {formatTime(toMs(updatedAt))}
      </small>
    </a>
  );
}

/** The person that the waiting run acts for, or else its caller. */
function useRequester({ lastRunId }: Thread, enabled = true): string | undefined {
  const run = useListedRun(lastRunId, enabled);
  return run?.user || run?.caller;
}

function FirstQuestion({ thread: { threadId, updatedAt } }: { thread: Thread }): ReactNode {
  const { data } = useThreadState({ threadId }, String(toMs(updatedAt)));
  const [first, ...others] = data?.interrupts.filter(isQuestion) ?? [];
  if (!first) return data && <strong className="one-line">Stopped before {[...new Set(data.next)].join(", ")}</strong>;
  const { title, preview } = summarizeInterrupt(first);
  return (
    <>
      <strong className="one-line">
        {title} {others.length > 0 && <span className="muted">and {others.length.toLocaleString()} more</span>}
      </strong>
      <span className="mono two-lines">{preview}</span>
    </>
  );
}

function InboxItem({ thread }: { thread: Thread }): ReactNode {
  const query = useThreadState({ threadId: thread.threadId }, String(toMs(thread.updatedAt)));
  const messages = chatMessagesOf(query.data?.values ?? null);
  const requester = useRequester(thread);
  return (
    <QueryView query={query}>
      {(state) => (
        <div className="beside">
          <div className="stack">
            <PendingInput thread={thread} state={state} isOutdated={query.isPlaceholderData} />
          </div>
          <Card
            title={messages.length > 0 ? "Conversation" : "State"}
            note={requester && `Requested by ${requester}`}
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
        </div>
      )}
    </QueryView>
  );
}
