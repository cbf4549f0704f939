// Requests to the server. It has already turned control and bidirectional characters into visible escapes.

/** A failed request. The status is 0 if the server itself cannot be reached. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Whether a request failed because the peer does not have the call. @param {unknown} error */
export const isOlderPeer = (error) => error instanceof ApiError && error.status === 501;

let token = "";

/** Moves the token from the address to the browser's storage, where a reload and other tabs find it. */
export function takeToken() {
  const given = /^#token=([0-9a-f]+)$/.exec(location.hash)?.[1];
  if (given) {
    token = given;
    history.replaceState(null, "", "#/overview");
  }
  try {
    if (given) localStorage.setItem("token", given);
    else token = localStorage.getItem("token") ?? token;
  } catch {
    // Storage is disabled, so the token lasts until a reload.
  }
}

/** @type {(name: string, signal: AbortSignal, params: Params) => Promise<Response>} */
async function request(name, signal, params) {
  const headers = { authorization: `Bearer ${token}` };
  const response = await fetch(`/api/${name}?${new URLSearchParams(params)}`, { headers, signal }).catch(() => {
    throw new ApiError(0, "the dashboard's server does not respond; is meshctl or the demo still running?");
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({ error: `status ${response.status}` }));
  throw new ApiError(response.status, body.error);
}

/** @type {<K extends keyof Api>(name: K, signal: AbortSignal, params?: Params) => Promise<Api[K]>} */
export const get = async (name, signal, params = []) => (await request(name, signal, params)).json();

/**
 * Passes each message of a stream to `receive`. Streams have no regular end, so this always throws in the end.
 * @type {<K extends keyof Streams>(name: K, signal: AbortSignal, params: Params, receive: (message: Streams[K]) => void) => Promise<void>}
 */
export const stream = async (name, signal, params, receive) => {
  const { body } = await request(`${name}-details`, signal, params).catch((error) => {
    if (!isOlderPeer(error)) throw error;
    return request(name, signal, params);
  });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let partial = "";
  for (;;) {
    const chunk = await reader?.read().catch(() => undefined);
    if (!chunk || chunk.done) throw new ApiError(502, "the stream has ended");
    const lines = (partial + chunk.value).split("\n");
    partial = lines.pop() ?? "";
    for (const line of lines) {
      const message = JSON.parse(line);
      if (message.error) throw new ApiError(502, message.error);
      receive(message.base ? message : { base: message });
    }
  }
};

/** @param {unknown} error */
export const describe = (error) => (error instanceof Error ? error.message : String(error));
