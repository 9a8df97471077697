/** Fails if the typings have lost or changed anything that a release had. Usage: check-api.mjs CLONE */

import { join } from "node:path";
import { getCombinedModifierFlags } from "typescript/ast/utils";
import { API, ModifierFlags, SymbolFlags, TypeFormatFlags } from "typescript/sync";

const root = join(import.meta.dirname, "..");

/** Returns what the package offers, and what it demands of callers and implementers. */
function describe(folder) {
  const index = join(folder, "src/index.ts");
  using api = new API();
  const { options } = api.parseConfigFile(join(root, "tsconfig.json"));
  const typeRoots = [join(root, "node_modules/@types")];
  const program = api.createProgram([index], { ...options, rootDir: folder, typeRoots });
  const { checker } = program.getProject();
  const offers = new Set();
  const demands = new Map();

  function addType(path, type) {
    for (const one of type.isUnionType() ? type.getTypes() : [type]) {
      offers.add(`${path}: ${checker.typeToString(one, undefined, TypeFormatFlags.NoTruncation)}`);
    }
  }

  function addValue(path, type) {
    const signatures = [...type.getCallSignatures(), ...type.getConstructSignatures()];
    if (signatures.length === 0) addType(path, type);
    for (const [overload, signature] of signatures.entries()) {
      const call = `${path}(${overload})`;
      offers.add(call);
      offers.add(`${call} returns ${checker.typeToString(signature.getReturnType())}`);
      for (const [at, parameter] of signature.getParameters().entries()) {
        const isOptional = checker.isOptionalParameter(parameter.valueDeclaration.resolve());
        addType(
          `${call} argument ${at}`,
          checker.getNonNullableType(checker.getTypeOfSymbol(parameter)),
        );
        if (!isOptional) demands.set(`${call} argument ${at}`, call);
      }
    }
  }

  function addMembers(name, type, isInterface) {
    for (const member of type.getProperties()) {
      const flags = member.valueDeclaration
        ? getCombinedModifierFlags(member.valueDeclaration.resolve())
        : 0;
      if (member.name.startsWith("#") || flags & ModifierFlags.NonPublicAccessibilityModifier)
        continue;
      const path = `${name}.${checker.symbolToString(member)}`;
      addValue(path, checker.getTypeOfSymbol(member));
      if (isInterface && !(member.flags & SymbolFlags.Optional)) demands.set(path, name);
    }
  }

  const exported = checker.getSymbolAtLocation(program.getSourceFile(index));
  for (const alias of checker.getExportsOfModule(exported)) {
    const symbol = alias.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(alias) : alias;
    const { name } = alias;
    const declared = checker.getDeclaredTypeOfSymbol(symbol);
    offers.add(name);
    if (symbol.flags & SymbolFlags.Value && name !== "VERSION")
      addValue(name, checker.getTypeOfSymbol(symbol));
    if (symbol.flags & SymbolFlags.TypeAlias && declared.isUnionType()) addType(name, declared);
    else if (symbol.flags & SymbolFlags.Type)
      addMembers(name, declared, !(symbol.flags & SymbolFlags.Class));
  }
  return { offers, demands };
}

const released = describe(join(process.argv[2], "clients/js"));
const today = describe(root);
const breaks = [...released.offers]
  .filter((line) => !today.offers.has(line))
  .map((line) => `gone: ${line}`);
for (const [demand, owner] of today.demands) {
  if (released.offers.has(owner) && !released.demands.has(demand))
    breaks.push(`newly required: ${demand}`);
}
for (const line of breaks) console.log(`break: ${line}`);
console.log(`${released.offers.size} facts checked`);
process.exitCode = breaks.length > 0 ? 3 : 0;
