/**
 * Checks the names and types of options, which nothing else does for a program in plain JavaScript.
 *
 * Handles: a misspelled `renew` that would cost the lock, `shared: "false"` that would admit two writers, and a number
 * in place of the options.
 */

const KINDS = {
  boolean: { expected: "true or false", has: (value: unknown) => typeof value === "boolean" },
  number: { expected: "a number", has: (value: unknown) => typeof value === "number" },
  string: { expected: "a string", has: (value: unknown) => typeof value === "string" },
  function: { expected: "a function", has: (value: unknown) => typeof value === "function" },
  object: { expected: "an object", has: (value: unknown) => typeof value === "object" },
  signal: { expected: "an AbortSignal", has: (value: unknown) => hasMethods(value, "addEventListener") },
  logger: { expected: "an object with debug and warn", has: (value: unknown) => hasMethods(value, "debug", "warn") },
  /** The option has a check of its own. */
  other: { expected: "", has: () => true },
};

/** The kind of value that each option takes. */
export type Shape<Options> = Readonly<Record<keyof Options, keyof typeof KINDS>>;

/** Throws a `RangeError` for an unknown option or a wrong type. Call it before spreading the options. */
export function checkShape<Options>(options: Options, shape: Shape<Options>): void {
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw new RangeError(`the options must be an object with any of ${namesOf(shape)}, not ${typeOf(options)}`);
  }
  for (const name of Object.keys(options as object) as (keyof Options & string)[]) {
    if (!Object.hasOwn(shape, name)) {
      throw new RangeError(`unknown option "${name}": the options are ${namesOf(shape)}`);
    }
    const [value, kind] = [options[name], KINDS[shape[name]]];
    if (value === undefined || value === null || kind.has(value)) continue;
    throw new RangeError(`${name} must be ${kind.expected}, not ${typeOf(value)}`);
  }
}

/** Throws a `RangeError` for a `null` that may stand for a value, as it does for `Infinity` in JSON. */
export function refuseNull(name: string, value: unknown): void {
  if (value === null) throw new RangeError(`${name} is null: give it a value, or leave it out to get the default`);
}

function hasMethods(value: unknown, ...names: string[]): boolean {
  return names.every((name) => typeof (value as Record<string, unknown>)[name] === "function");
}

function namesOf(shape: object): string {
  return Object.keys(shape).join(", ");
}

/** Describes a value by its type for an error message. It never shows the value, which may be a secret. */
function typeOf(value: unknown): string {
  if (value === null) return "null";
  return `a value of type ${typeof value === "object" ? (value.constructor?.name ?? "object") : typeof value}`;
}
