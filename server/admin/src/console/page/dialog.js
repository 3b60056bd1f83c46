// The dialog of every change: a form, what will happen with the equivalent commands, and the outcome.

import { messageOf } from "./api.js";
import { carryOut, preview, progressOf } from "./attempt.js";
import { h, patch } from "./dom.js";
import { advice, button } from "./widgets.js";

/**
 * @typedef {import("./attempt.js").Progress} Progress
 * @typedef {import("./dom.js").Child} Child
 * @typedef {object} Task
 * @property {string} title
 * @property {string} verb The label of the button that makes the change.
 * @property {Child} [form] Without one, the dialog begins with the preview.
 * @property {() => object[]} changes In the order in which they are made. Throws what is wrong with the form.
 * @property {boolean} [isDestructive]
 * @property {string} [next] The view to go to afterwards.
 */

const HEADLINES = {
  done: "Done.",
  refused: "Not done.",
  running: "In progress…",
  unknown: "The outcome is not known yet.",
  unsent: "Waiting to send the change…",
};

/** Sends the event `change-ended` to the window when it closes. @param {Task} task */
export function openDialog(task) {
  new ChangeDialog(task).open();
}

class ChangeDialog {
  /** Ends what the present stage waits for. */
  #stage = new AbortController();
  #fields = h("div.fields");
  #body = h("div");
  #buttons = h("div.buttons");
  #element;
  #task;

  /** @param {Task} task */
  constructor(task) {
    this.#task = task;
    const submit = (/** @type {Event} */ event) => {
      event.preventDefault();
      if (!this.#fields.hidden) this.#review();
    };
    const form = h(
      "form",
      { onsubmit: submit },
      h("h2", { id: "dialog-title" }, task.title),
      this.#fields,
      this.#body,
      this.#buttons,
    );
    this.#element = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-labelledby": "dialog-title" }, form));
    this.#element.onclose = () => {
      this.#stage.abort();
      this.#element.remove();
      dispatchEvent(new Event("change-ended"));
    };
    patch(this.#fields, task.form);
  }

  open() {
    document.body.append(this.#element);
    if (this.#task.form) this.#edit("");
    else this.#review();
    this.#element.showModal();
  }

  #beginStage(hasForm = false) {
    this.#stage.abort();
    this.#stage = new AbortController();
    this.#fields.hidden = !hasForm;
    return this.#stage.signal;
  }

  /** @param {Child} body @param {Child} buttons */
  #show(body, buttons) {
    patch(this.#body, body);
    patch(this.#buttons, buttons);
  }

  /** @param {string} label */
  #closeButton = (label) => button(label, () => this.#element.close());

  /** @param {string} problem */
  #edit(problem) {
    this.#beginStage(Boolean(this.#task.form));
    const next = this.#task.form && h("button.primary", { key: "review" }, "Review");
    this.#show(problem && h("p.notice.critical", { role: "alert" }, advice(problem)), [
      this.#closeButton("Cancel"),
      next,
    ]);
  }

  async #review() {
    const signal = this.#beginStage();
    const wait = (reason = "") =>
      signal.aborted || this.#show(h("p.quiet.busy", {}, "Checking… ", advice(reason)), this.#closeButton("Cancel"));
    wait();
    try {
      const changes = this.#task.changes();
      if (changes.length === 0) throw new Error("You have changed nothing.");
      const previews = [];
      for (const change of changes) previews.push(await preview(change, wait, signal));
      if (!signal.aborted) this.#confirm(changes, previews);
    } catch (error) {
      if (!signal.aborted) this.#edit(messageOf(error));
    }
  }

  /** @param {object[]} changes @param {import("./attempt.js").Preview[]} previews */
  #confirm(changes, previews) {
    const { form, verb, isDestructive } = this.#task;
    const commands = previews.flatMap((step) => step.commands).join("\n");
    const copy = (/** @type {Event} */ { target }) =>
      navigator.clipboard.writeText(commands).then(() => patch(/** @type {Element} */ (target), "Copied"));
    const run = () =>
      this.#run(
        changes,
        previews.map((step) => step.commands.join("\n")),
      );
    this.#show(
      [
        h("h3", {}, "What will happen"),
        h(
          "ul.consequences",
          {},
          previews.flatMap((step) => step.consequences).map((sentence) => h("li", {}, advice(sentence))),
        ),
        h("div.heading", {}, h("h3", {}, "The same in a shell"), button("Copy", copy, "link")),
        h("pre.commands", {}, commands),
      ],
      [
        form ? button("Back", () => this.#edit("")) : this.#closeButton("Cancel"),
        button(verb, run, isDestructive ? "danger" : "primary"),
      ],
    );
    // The Enter that has submitted the form must not confirm, too, if it is held down.
    /** @type {HTMLElement} */ (this.#buttons.firstElementChild).focus();
  }

  /**
   * @param {object[]} changes @param {string[]} commands Those of each change.
   * @param {Progress[]} done The results of the first changes, if the next one is being repeated.
   */
  async #run(changes, commands, done = [], isRepetition = false) {
    const signal = this.#beginStage();
    const steps = [...done];
    for (let index = done.length; index < changes.length; index++) {
      const repeat = () =>
        this.#run(changes, commands, steps.slice(0, index), isRepetition || steps[index].outcome === "unknown");
      const report = (/** @type {Progress} */ progress) => {
        steps[index] = progress;
        this.#showProgress(steps, commands, repeat);
      };
      report(progressOf("running"));
      const { outcome } = await carryOut(changes[index], report, signal, isRepetition && index === done.length);
      if (signal.aborted || outcome !== "done") return;
    }
    if (this.#task.next) location.hash = this.#task.next;
    /** @type {HTMLElement} */ (this.#buttons.lastElementChild).focus();
  }

  /** @param {Progress[]} steps Those that have begun. @param {string[]} commands @param {() => void} repeat */
  #showProgress(steps, commands, repeat) {
    const last = steps[steps.length - 1];
    const outcome = last.outcome === "done" && steps.length < commands.length ? "running" : last.outcome;
    const headline = outcome === "refused" && steps.length > 1 ? "Only partly done." : HEADLINES[outcome];
    const step = (/** @type {string} */ command, /** @type {number} */ index) => {
      const { outcome = "waiting", notes = [], warnings = [] } = steps[index] ?? {};
      const lines = [
        notes.map((note) => h("p.quiet", {}, advice(note))),
        warnings.map((warning) => h("p.notice.warning", {}, advice(warning))),
      ];
      return h("li", { "data-outcome": outcome }, h("code", {}, command), lines);
    };
    const hint =
      outcome === "unknown" &&
      h(
        "p.quiet",
        {},
        "The page keeps asking the cluster. The change may still take effect, also if you close this dialog.",
      );
    this.#show(
      [
        h(
          "div.outcome",
          { role: "status", "data-outcome": outcome },
          h("b", {}, headline),
          h("p", {}, advice(messageOf(last.reason))),
          hint,
        ),
        h("ol.progress", {}, commands.map(step)),
      ],
      [
        (outcome === "unknown" || outcome === "refused") && !last.isUnanswered && button("Try again", repeat),
        this.#closeButton("Close"),
      ],
    );
  }
}
