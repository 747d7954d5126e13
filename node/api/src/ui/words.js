// Numbers and times for people. JavaScript's own functions take 20 to 50 ms when first called.

const SPANS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const SIZES = ["B", "KiB", "MiB", "GiB", "TiB"];

const twoDigits = (number) => String(number).padStart(2, "0");

export const digits = (number) => String(number).replace(/\B(?=(\d{3})+$)/g, ",");
export const count = (number, singular) => `${digits(number)} ${singular}${number === 1 ? "" : "s"}`;
export const rounded = (number) => (number < 100 ? String(Number(number.toPrecision(number < 10 ? 2 : 3))) : digits(Math.round(number)));
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const joined = (...parts) => parts.flat().filter(Boolean).join(" · ");

export function clock(ms) {
  const at = new Date(ms);
  return [at.getHours(), at.getMinutes(), at.getSeconds()].map(twoDigits).join(":");
}

export function date(ms) {
  const at = new Date(ms);
  return `${MONTHS[at.getMonth()]} ${at.getDate()}, ${clock(ms)}`;
}

function inUnit(ms, fits, round) {
  const [size, unit] = SPANS.find(([seconds]) => fits(seconds * 1000)) ?? SPANS.at(-1);
  return `${Math.max(0, round(ms / 1000 / size))}\u00a0${unit}`;
}

export const span = (ms) => inUnit(ms, (unit) => ms >= unit, Math.floor);
/** For a loss, which must not be understated. */
export const atMost = (ms) => inUnit(ms, (unit) => ms >= 2 * unit, Math.ceil);
/** For a setting. */
export const exactly = (ms) => inUnit(ms, (unit) => ms % unit === 0, Math.round);

export const ago = (ms) => `${span(Date.now() - ms)} ago`;

export function bytes(number) {
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), SIZES.length - 1);
  return `${rounded(number / 1024 ** power)} ${SIZES[power]}`;
}

/** Up to two names, or else their number. */
export const subject = (names, singular) => (names.length > 2 ? count(names.length, singular) : names.join(" and "));
