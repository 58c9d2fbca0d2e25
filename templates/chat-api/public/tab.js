// What each browser tab does for itself: it opens its chat, keeps its place in the conversation, and filters its clicks.

// `crypto.randomUUID` is missing on plain HTTP, except on this machine.
export const randomId = () => crypto.getRandomValues(new Uint32Array(2)).join("-");

/** The address names the chat, so a reload or a bookmark returns to it, and a new tab starts another. */
export function openChatId() {
  const id = new URLSearchParams(location.search).get("chat") || randomId();
  history.replaceState(history.state, "", `?${new URLSearchParams({ chat: id })}`);
  return id;
}

/** Calls `load` until it succeeds: every five seconds, or when the user calls the function that `onFailure` receives. */
export async function loadWithRetries(load, onFailure, signal) {
  while (!signal?.aborted) {
    try {
      return await load();
    } catch (error) {
      if (signal?.aborted) return;
      console.error(error);
      await new Promise((retry) => {
        setTimeout(retry, 5000);
        onFailure(retry);
      });
    }
  }
}

/** The second click of a double click would repeat an action, or land on a button that has replaced the first. */
export function ignoreDoubleClicks(signal) {
  function filter(click) {
    if (click.detail < 2 || !click.target.closest("button")) return;
    click.preventDefault();
    click.stopPropagation();
  }
  addEventListener("click", filter, { capture: true, signal });
}

/** Keeps the end of the list in view, unless the user has scrolled up to read. Returns a function that stops this. */
export function followEnd(list) {
  let isFollowing = true;
  let lastTop = 0;
  let questions = 0;
  function update() {
    if (list.scrollHeight - list.scrollTop - list.clientHeight < 8) isFollowing = true;
    else if (list.scrollTop < lastTop) isFollowing = false;
    // The sender of a message wants to see its answer.
    const count = list.querySelectorAll(".user").length;
    if (count > questions) isFollowing = true;
    if (isFollowing) list.scrollTop = list.scrollHeight;
    [lastTop, questions] = [list.scrollTop, count];
  }
  const [changes, sizes] = [new MutationObserver(update), new ResizeObserver(update)];
  changes.observe(list, { childList: true, characterData: true, attributes: true, subtree: true });
  sizes.observe(list);
  list.onscroll = update;
  return () => {
    changes.disconnect();
    sizes.disconnect();
  };
}
