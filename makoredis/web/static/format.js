// Figures as text, with their units. A missing one is a dash.

const orDash = format => value => value == null ? "–" : format(value);
const digits = value => value.toLocaleString("en", { maximumSignificantDigits: 3 });

export const count = orDash(value => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 }));
export const rate = orDash(value => `${value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 })}/s`);
export const milliseconds = orDash(value => value < 1000 ? `${digits(value)} ms` : `${digits(value / 1000)} s`);

export const bytes = orDash(value => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, value * 1.024)) / 10));
  return `${digits(value / 1024 ** power)} ${units[power]}`;
});

export const duration = orDash(seconds => {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
});

export const clock = orDash(seconds => new Date(seconds * 1000).toLocaleTimeString("en-GB"));

export function moment(seconds) {
  const date = new Date(seconds * 1000);
  const day = date.toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return date.toDateString() === new Date().toDateString() ? clock(seconds) : `${day} ${clock(seconds)}`;
}
