// The fields of forms. Each is an element, and a function that returns its value.

import { call } from "./api.js";
import { h, patch } from "./dom.js";

/** @template T @typedef {{element: HTMLElement, value: () => T}} Field */

const SIZE_UNITS = ["MiB", "GiB", "TiB"];
let lastId = 0;

/** @param {import("./dom.js").Attributes} attributes */
const input = (attributes) =>
  /** @type {HTMLInputElement} */ (h("input", { autocomplete: "off", autocapitalize: "off", ...attributes }));

/** @param {[string, string][]} options Value and text. @param {string} chosen */
const select = (options, chosen) =>
  /** @type {HTMLSelectElement} */ (
    h(
      "select",
      {},
      options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
    )
  );

/**
 * @param {string} label
 * @param {string} hint
 * @param {HTMLElement} control
 * @param {import("./dom.js").Child} [content] The control with what surrounds it.
 */
function labelled(label, hint, control, content = control) {
  control.id = `field-${++lastId}`;
  return h("div.field", {}, h("label", { for: control.id }, label), content, hint && h("small", {}, hint));
}

/**
 * @param {string} label
 * @param {import("./dom.js").Attributes} [attributes]
 * @param {string} [hint]
 * @returns {Field<string>}
 */
export function textField(label, attributes = {}, hint = "") {
  const control = input(attributes);
  return { element: labelled(label, hint, control), value: () => control.value };
}

/** @param {string} label @param {boolean} checked @returns {Field<boolean>} */
export function checkbox(label, checked) {
  const control = input({ type: "checkbox", checked });
  return { element: h("label.check", {}, control, label), value: () => control.checked };
}

/**
 * @param {string} label
 * @param {[string, string][]} options Value and text.
 * @param {string} chosen
 * @returns {Field<string>}
 */
export function choice(label, options, chosen) {
  const control = select(options, chosen);
  return { element: labelled(label, "", control), value: () => control.value };
}

/** Hidden if there is only one. @param {import("./main.js").Overview} overview @returns {Field<number>} */
export function volumeField({ volumes }) {
  const field = choice(
    "Volume",
    volumes.map(({ id, cells }) => [id, cells[0]]),
    "1",
  );
  field.element.hidden = volumes.length < 2;
  return { element: field.element, value: () => Number(field.value() || 1) };
}

/** @returns {Field<string>} */
export function passwordField() {
  const attributes = { type: "password", autocomplete: "new-password", required: true };
  const [first, second] = ["Password", "Repeat the password"].map((label) => textField(label, attributes));
  const value = () => {
    if (first.value() !== second.value()) throw new Error("The two passwords differ.");
    return first.value();
  };
  return { element: h("div.pair", {}, first.element, second.element), value };
}

/**
 * @param {string} label
 * @param {string} limit As the commands write it: "500GiB", a number of bytes, or "none".
 * @returns {Field<string>}
 */
export function sizeField(label, limit) {
  const [, number = "", unit = "GiB"] = /^(\d+)(\w*)$/.exec(limit) ?? [];
  const amount = input({ type: "number", min: 0, step: "any", value: number, placeholder: "No limit" });
  const units = select(
    [...new Set([...SIZE_UNITS, unit])].map((name) => [name, name || "bytes"]),
    unit,
  );
  units.ariaLabel = `${label}: unit`;
  return {
    element: labelled(label, "", amount, h("div.joined", {}, amount, units)),
    value: () => (amount.value ? `${amount.value}${units.value}` : "none"),
  };
}

/**
 * Any number of users or groups. The node suggests names, so that the page never needs all of them.
 * @param {string} label @param {("groups" | "users")[]} kinds @param {string[]} [initial] @param {string} [hint] @returns {Field<string[]>}
 */
export function namesField(label, kinds, initial = [], hint = "") {
  const names = new Set(initial);
  const suggestions = h("datalist", { id: `suggestions-${++lastId}` });
  const control = input({ list: suggestions.id, placeholder: "Type a name" });
  const chips = h("div.chips");
  const showChips = () => {
    const remove = (/** @type {string} */ name) => () => names.delete(name) && showChips();
    patch(
      chips,
      [...names].map((name) =>
        h("button.chip", { type: "button", key: name, title: `Remove ${name}`, onclick: remove(name) }, name),
      ),
    );
  };
  // No name has a comma.
  const typed = () =>
    control.value
      .split(",")
      .map((name) => name.trim())
      .filter(Boolean);
  const accept = () => {
    typed().forEach((name) => names.add(name));
    control.value = "";
    showChips();
  };
  const suggest = async () => {
    const filter = control.value;
    // Names can be typed without suggestions, and the page already shows why the node does not reply.
    const replies = await Promise.allSettled(kinds.map((kind) => call({ [kind]: { filter, page: 0 } })));
    const found = replies.flatMap((reply) => (reply.status === "fulfilled" ? reply.value.rows : []));
    if (filter === control.value)
      patch(
        suggestions,
        found.map(({ name }) => h("option", { key: name, value: name })),
      );
  };
  control.onfocus = suggest;
  control.oninput = (event) => {
    const isChosen = !(event instanceof InputEvent) || event.inputType === "insertReplacementText";
    if (isChosen || control.value.includes(",")) accept();
    suggest();
  };
  control.onkeydown = (event) => {
    if (event.key !== "Enter" || !control.value) return;
    event.preventDefault();
    accept();
  };
  showChips();
  return {
    element: labelled(label, hint, control, [control, suggestions, chips]),
    value: () => [...new Set([...names, ...typed()])],
  };
}
