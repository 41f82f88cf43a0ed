// Stands in for node-cron, which the gate cannot install. It has only what the README of the Node.js client uses.
// It reads the minutes and hours of a schedule, as `*` or a list of numbers.

const MINUTE_MS = 60_000;

exports.schedule = (expression, call, { timezone }) => {
  const fields = /^(\*|[\d,]+) (\*|[\d,]+) \* \* \*$/.exec(expression);
  if (!fields) throw new RangeError(`the stand-in cannot read ${expression}`);
  const matches = (field, value) => field === "*" || field.split(",").map(Number).includes(value);
  let timer;
  function awaitMinute(minute) {
    timer = setTimeout(() => {
      awaitMinute(new Date(minute.getTime() + MINUTE_MS));
      const [hours, minutes] = minute.toLocaleTimeString("en-GB", { timeZone: timezone }).split(":").map(Number);
      if (matches(fields[1], minutes) && matches(fields[2], hours)) call();
    }, minute - Date.now());
  }
  awaitMinute(new Date((Math.floor(Date.now() / MINUTE_MS) + 1) * MINUTE_MS));
  return { stop: () => clearTimeout(timer) };
};
