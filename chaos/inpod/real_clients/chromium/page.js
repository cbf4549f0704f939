// Makes the calls of one connection, inside the page. The statuses of a cancelled or late call are gRPC's.
const CANCELLED = 1;
const DEADLINE_EXCEEDED = 4;
const releases = new Map();
const events = [];

function emit(event) {
  if (events.push(JSON.stringify(event)) === 1) setTimeout(() => globalThis.printLines(events.splice(0).join("\n")));
}

/** Bytes that depend on their position and the message's, so that any change of order changes the pod's digest. */
function newMessage(index, size) {
  const message = new Uint8Array(size);
  for (let at = 0, state = index; at < size; at++) {
    state = (Math.imul(state, 1664525) + 1013904223) | 0;
    // The pod echoes a WebSocket's messages as text.
    message[at] = 48 + (state >>> 26);
  }
  return message;
}

// Each shape has `send` and `close`, and an asynchronous generator `replies` that returns the call's status and reason.

function openFetch(url, signal) {
  const parts = [];
  const response = Promise.withResolvers();
  async function* replies() {
    const { status, body } = await response.promise;
    let rest = "";
    for await (const chunk of body.pipeThrough(new TextDecoderStream())) {
      const lines = chunk.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop();
      yield* lines;
    }
    return { status, reason: rest };
  }
  return {
    send: (message) => parts.push(message),
    close: () => response.resolve(fetch(url, parts.length ? { method: "POST", body: new Blob(parts), signal } : { signal })),
    replies: replies(),
  };
}

/** The replies of an EventSource or a WebSocket. `endings` maps each event that ends it to a function that gives the outcome. */
function listen(source, signal, endings) {
  const queue = new ReadableStream({
    start(controller) {
      for (const type of ["message", ...Object.keys(endings)]) source.addEventListener(type, (event) => controller.enqueue(event));
      // It queues up behind the other events, so that a cancellation does not hide an earlier failure.
      signal.addEventListener("abort", (event) => controller.enqueue(event));
    },
  }).getReader();
  signal.addEventListener("abort", () => source.close());
  // An EventSource would connect again.
  for (const type of Object.keys(endings)) source.addEventListener(type, () => source.close());
  return (async function* () {
    for (;;) {
      const { value: event } = await queue.read();
      if (event.type === "abort") throw signal.reason;
      if (event.type !== "message") return endings[event.type](event);
      yield event.data;
    }
  })();
}

function openEvents(url, signal) {
  const endings = { end: ({ data }) => ({ status: 200, reason: data }), error: () => ({ status: "failed", reason: "" }) };
  return { close() {}, replies: listen(new EventSource(url), signal, endings) };
}

function openWebSocket(url, signal) {
  const socket = new WebSocket(url);
  const opened = new Promise((resolve) => socket.addEventListener("open", resolve));
  const send = (message) => opened.then(() => socket.send(message));
  return { send, close: () => send("end"), replies: listen(socket, signal, { close: ({ code, reason }) => ({ status: code, reason }) }) };
}

async function run({ call, shape, plan, deadline, steps }) {
  const released = new Promise((resolve) => releases.set(call, resolve));
  const aborter = new AbortController();
  if (deadline) setTimeout(() => aborter.abort(DEADLINE_EXCEEDED), deadline);
  const open = { fetch: openFetch, events: openEvents, websocket: openWebSocket }[shape];
  const stream = open(`/${shape}?${new URLSearchParams({ plan })}`, aborter.signal);
  const result = { messages: 0, digest: 0 };

  async function read() {
    if ("status" in result) return;
    const failed = (error) => ({ done: true, value: { status: error === aborter.signal.reason ? error : "failed", reason: String(error) } });
    const { done, value } = await stream.replies.next().catch(failed);
    if (done) {
      Object.assign(result, value);
      return;
    }
    result.messages++;
    const line = `${value}\n`;
    for (let index = 0; index < line.length; index++) result.digest = Math.imul(result.digest ^ line.charCodeAt(index), 16777619);
  }

  for (const [index, { action, amount }] of steps.entries()) {
    if (action === "send") stream.send(newMessage(index, amount));
    else if (action === "close") stream.close();
    else if (action === "read") await read();
    else if (action === "sleep") await new Promise((resolve) => setTimeout(resolve, amount));
    else if (action === "cancel") aborter.abort(CANCELLED);
    else if (action === "hold") {
      emit({ call });
      await released;
    }
  }
  while (!("status" in result)) await read();
  emit({ call, result });
}

globalThis.describeLoad = () => {
  const [{ nextHopProtocol, responseStatus }] = performance.getEntriesByType("navigation");
  return `${nextHopProtocol} ${responseStatus}`;
};

globalThis.execute = (command) => (command.do === "start" ? run(command) : releases.get(command.call)());
