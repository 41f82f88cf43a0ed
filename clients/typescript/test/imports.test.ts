/** The modules form layers: none imports itself through others, not even for a type. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";

const SOURCES = new URL("../../src/", import.meta.url);

/** Returns the modules that `module` imports or re-exports. It reads the source, as the compiler drops types. */
function importsOf(module: string): string[] {
  const file = new URL(module, SOURCES);
  const paths = readFileSync(file, "utf8").matchAll(/\b(?:from|import)[\s(]*["'](\.[^"']*)\.js["']/g);
  return [...paths].map(([, path]) => new URL(`${path}.ts`, file).href.slice(SOURCES.href.length));
}

test("the imports have no circle", () => {
  const checked = new Set<string>();
  const check = (module: string, importers: readonly string[]): void => {
    const chain = [...importers, module];
    assert(!importers.includes(module), `a circle: ${chain.slice(chain.indexOf(module)).join(" -> ")}`);
    if (checked.has(module)) return;
    checked.add(module);
    for (const imported of importsOf(module)) check(imported, chain);
  };
  check("index.ts", []);
  assert(checked.has("connection/handshake.ts"), "the search did not follow the imports");
});
