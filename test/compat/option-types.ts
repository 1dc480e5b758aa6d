import ts from 'typescript-5'

const isOurs = (declaration: ts.Declaration | undefined): boolean =>
  declaration !== undefined && !declaration.getSourceFile().fileName.includes('/node_modules/')

/**
 * Finds the optional members of the arguments of every function and method that the modules' exports lead to. Maps
 * `Type.member at path` to whether the member accepts `undefined`. Does not enter the types that `skipped` names.
 */
export function optionalArguments(program: ts.Program, files: string[], skipped: RegExp): Map<string, boolean> {
  const checker = program.getTypeChecker()
  const found = new Map<string, boolean>()
  const seen = { received: new Set<ts.Type>(), passed: new Set<ts.Type>() }

  function visit(type: ts.Type, path: string, role: keyof typeof seen): void {
    const name = (type.aliasSymbol ?? type.symbol)?.name ?? ''
    if (seen[role].has(type) || skipped.test(name)) return
    seen[role].add(type)
    const parts = name === 'Promise' ? checker.getTypeArguments(type as ts.TypeReference) : []
    for (const part of type.isUnion() ? type.types : parts) visit(part, path, role)
    if (type.isUnion() || (role === 'passed' && type.isClass())) return
    for (const member of type.getProperties().filter((each) => isOurs(each.declarations?.[0]))) {
      if (member.name.startsWith('__@')) continue
      const value = checker.getTypeOfSymbol(member)
      if (role === 'passed' && member.flags & ts.SymbolFlags.Optional) {
        // A member that may only be left out has a different type, which is also printed as `undefined`.
        const accepts = (value.isUnion() ? value.types : [value]).some(
          (each) => each === checker.getUndefinedType() || each.flags & (ts.TypeFlags.Any | ts.TypeFlags.Unknown),
        )
        found.set(`${name}.${member.name} at ${path}`, accepts)
      }
      visit(value, `${path}.${member.name}`, role)
    }
    if (role === 'passed') return
    for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
      if (!isOurs(signature.declaration)) continue
      for (const each of signature.parameters) visit(checker.getTypeOfSymbol(each), `${path}(${each.name})`, 'passed')
      visit(signature.getReturnType(), `${path}()`, 'received')
    }
  }

  for (const file of files) {
    const module = checker.getSymbolAtLocation(program.getSourceFile(file) as ts.SourceFile) as ts.Symbol
    visit(checker.getTypeOfSymbol(module), '', 'received')
  }
  return found
}
