// Requests to the node that serves the page. After a failover of a floating address, that is another node.

const TOKEN_KEY = "token";
/** Longer than the node keeps a connection. */
const TIMEOUT_MILLIS = 16_000;

/** A request without a result. */
export class RequestError extends Error {
  /** @param {string} message @param {number} status 0: there was no reply, so the request may have had its effect. */
  constructor(message, status) {
    super(message);
    this.status = status;
  }

  /** False if the node has said that it has done nothing. A proxy's own errors say nothing about that. */
  get mayHaveEffect() {
    return this.status === 0 || (this.status >= 500 && !this.isUnavailable);
  }

  /** The node has done nothing, and may be able to soon. */
  get isUnavailable() {
    return this.status === 503;
  }
}

export const token = {
  get: () => sessionStorage.getItem(TOKEN_KEY),
  /** @param {string} secret */
  set: (secret) => sessionStorage.setItem(TOKEN_KEY, secret),
  forget: () => sessionStorage.removeItem(TOKEN_KEY),
};

/** @param {number} millis @returns {Promise<void>} */
export const pause = (millis) => new Promise((resolve) => setTimeout(resolve, millis));

/** @param {unknown} error */
export function messageOf(error) {
  const text = error instanceof Error ? error.message : String(error);
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** @param {string | object} request @param {number} [timeoutMillis] @returns {Promise<any>} */
export async function call(request, timeoutMillis = TIMEOUT_MILLIS) {
  let response, body;
  try {
    response = await fetch("api", {
      method: "POST",
      headers: { Authorization: `Bearer ${token.get()}` },
      body: JSON.stringify(request),
      signal: AbortSignal.timeout(timeoutMillis),
    });
    body = await response.text();
  } catch {
    throw new RequestError(
      "No node replies at this address. The page keeps trying, and your token works on every node.",
      0,
    );
  }
  if (response.status === 401 || response.status === 429) token.forget();
  if (!response.ok) throw new RequestError(body, response.status);
  return JSON.parse(body);
}

/**
 * Asks the host of a volume, and waits for its answer.
 * @param {number} volume @param {string | object} question @param {AbortSignal} signal @returns {Promise<any>}
 */
export async function askVolume(volume, question, signal) {
  for (let job = ""; ; await pause(300)) {
    signal.throwIfAborted();
    const reply = await call({ volume: { volume, question, job } });
    if ("answer" in reply) return Object.values(reply.answer)[0];
    job = reply.job;
  }
}
