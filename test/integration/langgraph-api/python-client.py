"""Calls the API at the given URL with LangGraph's Python clients. python-client.test.ts runs it."""

import asyncio
import sys
from datetime import datetime, timezone

from langgraph.graph import START, MessagesState, StateGraph
from langgraph.pregel.remote import RemoteGraph
from langgraph.types import Command
from langgraph_sdk import get_client, get_sync_client

url = sys.argv[1]
client = get_sync_client(url=url, api_key=None)
hello = {"messages": [{"role": "user", "content": "Hi"}]}


def expect(actual, expected):
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def texts(values):
    return [message["content"] for message in values["messages"]]


def new_thread(**options):
    return client.threads.create(**options)["thread_id"]


def check_runs():
    thread = new_thread(ttl=60)
    run = client.runs.create(thread, "chat", input=hello)["run_id"]
    values = [part.data for part in client.runs.join_stream(thread, run) if part.event == "values"]
    expect(texts(values[-1]), ["Hi", "Hey"])
    expect(texts(client.runs.join(thread, run)), ["Hi", "Hey"])
    late = client.runs.create(thread, "chat", input=hello, after_seconds=600)["run_id"]
    client.runs.cancel(thread, late, wait=True)
    expect([run["status"] for run in client.runs.list(thread)], ["interrupted", "success"])
    client.runs.delete(thread, late)
    expect(client.runs.list(thread, select=["run_id"]), [{"run_id": run}])
    found = client.threads.search(ids=[thread], extract={"last": "values.messages[-1].content"})
    expect(found[0]["extracted"], {"last": "Hey"})
    expect(texts(client.threads.get_state(thread)["values"]), ["Hi", "Hey"])
    expect(next(client.threads.join_stream(thread, last_event_id="-")).data["run_id"], run)


def check_records():
    assistant = client.assistants.create("settings", config={"configurable": {"tone": "dry"}})["assistant_id"]
    client.store.put_item(["users", "ada"], "drink", {"kind": "tea"}, ttl=5)
    expect(client.store.get_item(["users", "ada"], "drink", refresh_ttl=True)["value"], {"kind": "tea"})
    expect(len(client.store.search_items(["users"])["items"]), 1)
    expect(client.runs.wait(None, assistant, input={"log": []}), {"log": ["anonymous", "dry", "drink"]})
    end = datetime(2100, 1, 1, tzinfo=timezone.utc)
    cron = client.crons.create(assistant, schedule="0 0 1 1 *", end_time=end)
    expect(datetime.fromisoformat(client.crons.search()[0]["end_time"]), end)
    client.crons.delete(cron["cron_id"])
    client.assistants.delete(assistant)


def check_remote_graph():
    approval = RemoteGraph("approval", sync_client=client)
    config = {"configurable": {"thread_id": new_thread()}}
    approval.invoke({"log": []}, config)
    expect(approval.get_state(config).next, ("ask",))
    expect(approval.invoke(Command(resume="yes"), config), {"log": ["draft", "answer: yes"]})
    approval.update_state(config, {"log": ["edit"]})
    expect(next(approval.get_state_history(config)).values["log"][-1], "edit")
    assert "ask" in approval.get_graph().nodes
    parent = StateGraph(MessagesState).add_node("chat", RemoteGraph("chat", sync_client=client)).add_edge(START, "chat")
    expect([message.content for message in parent.compile().invoke(hello)["messages"]], ["Hi", "Hey"])


async def check_tokens():
    chat = RemoteGraph("chat", client=get_client(url=url, api_key=None))
    expect([chunk["content"] async for chunk, _ in chat.astream(hello, stream_mode="messages")], ["H", "e", "y"])


check_runs()
check_records()
check_remote_graph()
asyncio.run(check_tokens())
print("passed")
