// Stands in for node-cron, which the gate cannot install. It has only what the README of the Node.js client uses.
// It reads the minutes and hours of a schedule, as `*` or a list of numbers, and only in UTC.

const MINUTE_MS = 60_000;

exports.schedule = (expression, call, { timezone }) => {
  const fields = /^(\*|[\d,]+) (\*|[\d,]+) \* \* \*$/.exec(expression);
  if (!fields || timezone !== "UTC") throw new RangeError(`the stand-in cannot read ${expression} in ${timezone}`);
  const matches = (field, value) => field === "*" || field.split(",").map(Number).includes(value);
  let timer;
  function awaitMinute(minute) {
    timer = setTimeout(() => {
      awaitMinute(new Date(minute.getTime() + MINUTE_MS));
      if (matches(fields[1], minute.getUTCMinutes()) && matches(fields[2], minute.getUTCHours())) call();
    }, minute - Date.now());
  }
  awaitMinute(new Date((Math.floor(Date.now() / MINUTE_MS) + 1) * MINUTE_MS));
  return { stop: () => clearTimeout(timer) };
};
