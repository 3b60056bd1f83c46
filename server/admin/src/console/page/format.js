// Sizes, times and counts in words.

const UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];
/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const PERIODS = [
  ["day", 86_400],
  ["hour", 3_600],
  ["minute", 60],
  ["second", 1],
];

/** @param {number | null} bytes */
export function size(bytes) {
  if (bytes === null) return "unknown";
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), UNITS.length - 1);
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${UNITS[power]}`;
}

/** @param {number} number @param {string} noun */
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

/** In the browser's time zone. @param {Date} time */
export const dateAndTime = (time) => time.toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** @param {number} micros Since 1970. */
export const fromMicros = (micros) => new Date(micros / 1000);

/** @param {string} name Such as @GMT-2026.12.24-18.00.00 */
export const timeOfSnapshot = (name) =>
  new Date(name.replace(/^.*@GMT-(\d+)\.(\d+)\.(\d+)-(\d+)\.(\d+)\.(\d+).*$/, "$1-$2-$3T$4:$5:$6Z"));

/** @param {Date} time */
export function ago(time) {
  const seconds = (Date.now() - time.getTime()) / 1000;
  const [unit, length] = PERIODS.find(([, length]) => Math.abs(seconds) >= length) ?? ["second", 1];
  return unit === "second" ? "just now" : new Intl.RelativeTimeFormat("en").format(-Math.trunc(seconds / length), unit);
}

/** Such as "every hour" or "every 7 days". @param {number} seconds */
export function every(seconds) {
  const [unit, length] = PERIODS.find(([, length]) => seconds % length === 0) ?? ["second", 1];
  return `every ${seconds === length ? unit : count(seconds / length, unit)}`;
}
