/**
 * Marks `build/cjs` as CommonJS, and gives it an entry for `import`.
 *
 * Node can `require` an ES module, but a CommonJS project still needs this second build: Jest 30 and
 * ts-jest load ES modules only with `--experimental-vm-modules`, and TypeScript refuses the import
 * with `"module": "node16"`.
 *
 * A program must get one copy of each class, or `instanceof` fails. Bundlers and loaders that can
 * `require` an ES module therefore always get `build/src`, and all others always get `build/cjs`.
 * For the same reason, the package has only one set of type declarations.
 */

import { writeFileSync } from "node:fs";

const write = (name, text) => writeFileSync(new URL(`build/cjs/${name}`, import.meta.url), text);

write("package.json", '{ "type": "commonjs" }\n');
for (const name of ["index.mjs", "index.d.mts"]) write(name, 'export * from "./index.js";\n');
