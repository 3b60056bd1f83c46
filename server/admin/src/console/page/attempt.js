// Takes one change to its outcome, across lost replies and failovers.
//
// A change is sent once. After that the page only asks what has become of it: sending it again could undo what another
// administrator has done meanwhile, so only the user does that.

import { RequestError, call, messageOf, pause } from "./api.js";

/**
 * `unsent`: no node has accepted the change yet. `isUnanswered`: no node has said what the cluster has now.
 * @typedef {"done" | "refused" | "running" | "unknown" | "unsent"} Outcome
 * @typedef {{outcome: Outcome, reason: string, notes: string[], warnings: string[], cursor?: string, isUnanswered?: boolean}} Progress
 * @typedef {{consequences: string[], commands: string[]}} Preview
 */

const POLL_MILLIS = 700;

/** @param {Outcome} outcome @param {string} [reason] @returns {Progress} */
export const progressOf = (outcome, reason = "") => ({ outcome, reason, notes: [], warnings: [] });

/** @param {Progress} progress */
const isFinal = ({ outcome }) => outcome === "done" || outcome === "refused";

/** @param {unknown} error @returns {Progress} */
const unanswered = (error) => ({ ...progressOf("unknown", messageOf(error)), isUnanswered: true });

/** Returns a function that describes the attempt for a request. */
function newAttempt() {
  const id = [...crypto.getRandomValues(new Uint8Array(8))].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const begun = performance.now();
  return (cursor = "") => ({ id, age_millis: Math.round(performance.now() - begun), cursor });
}

/**
 * Waits for a node that can answer. Throws the reason for which the change would be refused.
 * @param {object} change @param {(reason: string) => void} onWait @param {AbortSignal} signal @returns {Promise<Preview>}
 */
export async function preview(change, onWait, signal) {
  for (let attempt = newAttempt(); ; await pause(POLL_MILLIS)) {
    signal.throwIfAborted();
    const { commands, progress } = await call({ preview: { change, attempt: attempt() } }).catch((error) => {
      if (!(error instanceof RequestError && (error.mayHaveEffect || error.isUnavailable))) throw error;
      return { progress: progressOf("unknown", error.message) };
    });
    if (progress.outcome === "done") return { consequences: progress.notes, commands };
    if (progress.outcome === "refused") throw new Error(progress.reason);
    if (progress.outcome === "unknown") attempt = newAttempt();
    onWait(progress.reason);
  }
}

/** @param {object} change @param {object} attempt @returns {Promise<Progress>} */
function send(change, attempt) {
  return call({ apply: { change, attempt } }).catch((error) => {
    if (error instanceof RequestError && error.isUnavailable) return progressOf("unsent", error.message);
    return error instanceof RequestError && !error.mayHaveEffect
      ? progressOf("refused", error.message)
      : unanswered(error);
  });
}

/**
 * A failure to ask says nothing about the change.
 * @param {object} change
 * @param {object} attempt
 * @returns {Promise<Progress>}
 */
const ask = (change, attempt) => call({ follow: { change, attempt } }).catch(unanswered);

/**
 * Sends a change, and reports its progress until it is done or refused, or `signal` ends the wait.
 * @param {object} change @param {(progress: Progress) => void} report @param {AbortSignal} signal
 * @param {boolean} isRepetition An earlier attempt has an unknown outcome, and may be the reason for a refusal of this one.
 */
export async function carryOut(change, report, signal, isRepetition) {
  const attempt = newAttempt();
  let progress = progressOf("unsent");
  while (!signal.aborted) {
    let next = await (progress.outcome === "unsent" ? send(change, attempt()) : ask(change, attempt(progress.cursor)));
    if (next.outcome === "refused" && isRepetition) {
      const earlier = await ask(change, newAttempt()());
      if (earlier.outcome === "done") next = earlier;
    }
    progress = {
      ...next,
      cursor: next.cursor || progress.cursor,
      notes: [...new Set([...progress.notes, ...next.notes])],
      warnings: [...new Set([...progress.warnings, ...next.warnings])],
    };
    if (!signal.aborted) report(progress);
    if (isFinal(progress)) break;
    await pause(POLL_MILLIS);
  }
  return progress;
}
