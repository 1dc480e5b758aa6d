/**
 * Finds breaking changes between two sets of declarations by walking the types that their exports reach. Only
 * structure counts: files, comments, parameter names, private members and the names of unexported types do not.
 * Assignability would be too weak a test, because it accepts a renamed optional member.
 */
import ts from 'typescript-5'

/** Whether users receive values of a type (`output`) or supply them (`input`). */
type Direction = 'input' | 'output'

const opposite = (direction: Direction): Direction => (direction === 'input' ? 'output' : 'input')
const isOptional = (symbol: ts.Symbol): boolean => (symbol.flags & ts.SymbolFlags.Optional) !== 0
const alternatives = (type: ts.Type): readonly ts.Type[] => (type.isUnion() ? type.types : [type])
const isObject = (type: ts.Type): boolean =>
  type.isIntersection() ? type.types.every(isObject) : (type.flags & ts.TypeFlags.Object) !== 0
const hasModifier = (declaration: ts.Declaration | undefined, flag: ts.ModifierFlags): boolean =>
  declaration !== undefined && (ts.getCombinedModifierFlags(declaration) & flag) !== 0
const isReadonly = (symbol: ts.Symbol): boolean =>
  hasModifier(symbol.declarations?.[0], ts.ModifierFlags.Readonly) ||
  (symbol.flags & ts.SymbolFlags.Accessor) === ts.SymbolFlags.GetAccessor
const withoutAlias = (type: ts.Type): ts.Type | undefined =>
  type.aliasSymbol?.name === 'AllowUndefined' ? type.aliasTypeArguments?.[0] : type
const closestMatch = (candidates: string[][]): string[] | undefined => candidates.sort((a, b) => a.length - b.length)[0]

export interface ModulePair {
  readonly name: string
  /** Paths of declaration files. */
  readonly before: string
  readonly after: string
}

export class TypeComparison {
  readonly #program: ts.Program
  readonly #checker: ts.TypeChecker
  readonly #results = new Map<ts.Type, Map<ts.Type, Partial<Record<Direction, string[]>>>>()

  constructor(program: ts.Program) {
    this.#program = program
    this.#checker = program.getTypeChecker()
  }

  /** Returns one line for each breaking change. */
  breaks(modules: readonly ModulePair[]): string[] {
    const checker = this.#checker
    // Values come first because their signatures show in which direction each type is used.
    const values = modules.flatMap(({ name, before, after }) => {
      const typeOf = (file: string) => checker.getTypeOfSymbol(this.#module(file))
      return this.#compareMembers(typeOf(before), typeOf(after), name, 'output')
    })
    const types = modules.flatMap(({ name, before, after }) => {
      const successors = this.#exportedTypes(after)
      return [...this.#exportedTypes(before)].flatMap(([exported, type]) => {
        const successor = successors.get(exported)
        if (!successor) return [`${name}.${exported}: removed`]
        const known = this.#results.get(type)?.get(successor)
        return known ? Object.values(known).flat() : this.#compare(type, successor, `${name}.${exported}`, 'output')
      })
    })
    return [...new Set([...values, ...types])]
  }

  #module(file: string): ts.Symbol {
    const source = this.#program.getSourceFile(file)
    const symbol = source && this.#checker.getSymbolAtLocation(source)
    if (!symbol) throw new Error(`${file} is missing or is not a module`)
    return symbol
  }

  #exportedTypes(file: string): Map<string, ts.Type> {
    const types = new Map<string, ts.Type>()
    for (const exported of this.#checker.getExportsOfModule(this.#module(file))) {
      const symbol = exported.flags & ts.SymbolFlags.Alias ? this.#checker.getAliasedSymbol(exported) : exported
      if (symbol.flags & ts.SymbolFlags.Type) types.set(exported.name, this.#checker.getDeclaredTypeOfSymbol(symbol))
    }
    return types
  }

  #compare(before: ts.Type | undefined, after: ts.Type | undefined, path: string, direction: Direction): string[] {
    if (before === after) return []
    if (!before || !after) return [`${path}: ${before ? 'removed' : 'added'}`]
    // An option type keeps its direction when a parameter takes it through this alias.
    if (after.aliasSymbol?.name === 'AllowUndefined')
      this.#compare(withoutAlias(before), withoutAlias(after), path, direction)
    const bySuccessor = this.#results.get(before) ?? new Map()
    const results = bySuccessor.get(after) ?? {}
    this.#results.set(before, bySuccessor.set(after, results))
    if (!results[direction]) {
      // A recursive type meets this entry while it is being compared.
      results[direction] = []
      results[direction] = this.#compareStructure(before, after, path, direction)
    }
    return results[direction]
  }

  #compareStructure(before: ts.Type, after: ts.Type, path: string, direction: Direction): string[] {
    const checker = this.#checker
    const changed = () => [`${path}: changed from ${checker.typeToString(before)} to ${checker.typeToString(after)}`]
    if (before.isUnion() || after.isUnion()) return this.#compareUnions(before, after, path, direction)
    if (this.#isOwnObject(before) && this.#isOwnObject(after)) {
      // Users obtain instances of our classes from us, even those that they pass back.
      const isInstance = before.isClass()
      return this.#compareMembers(before, after, path, isInstance ? 'output' : direction)
    }
    const [kind, ...operands] = this.#decompose(before)
    const [newKind, ...newOperands] = this.#decompose(after)
    if (kind !== newKind || operands.length !== newOperands.length) return changed()
    return operands.flatMap((operand, index) => this.#compare(operand, newOperands[index], path, direction))
  }

  /** False for tuples, and for the classes and interfaces of JavaScript and Node.js. */
  #isOwnObject(type: ts.Type): boolean {
    if (!isObject(type) || this.#checker.isTupleType(type)) return false
    const symbol = type.getSymbol()
    if (!symbol || !(symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface))) return true
    return !/node_modules\/(?!\.cache\/)/.test(symbol.declarations?.[0]?.getSourceFile().fileName ?? '')
  }

  /** Splits a type into a part that must be identical and the types that it is built from. */
  #decompose(type: ts.Type): [kind: unknown, ...operands: (ts.Type | undefined)[]] {
    const checker = this.#checker
    const { flags } = type
    if (flags & ts.TypeFlags.Object) {
      const reference = type as ts.TypeReference
      if (!(reference.objectFlags & ts.ObjectFlags.Reference)) return [type]
      const target = reference.target as ts.TupleType
      const kind = checker.isTupleType(type) ? `tuple ${target.readonly} ${target.elementFlags}` : target
      return [kind, ...checker.getTypeArguments(reference).slice(0, target.typeParameters?.length ?? 0)]
    }
    if (flags & ts.TypeFlags.TypeParameter) {
      const declaration = type.symbol.declarations?.[0]
      const siblings = (declaration?.parent as ts.SignatureDeclaration | undefined)?.typeParameters
      return [
        `parameter ${siblings?.indexOf(declaration as ts.TypeParameterDeclaration)}`,
        type.getConstraint(),
        type.getDefault(),
      ]
    }
    if (flags & ts.TypeFlags.Conditional) {
      const { checkType, extendsType, root } = type as ts.ConditionalType
      const branches = [root.node.trueType, root.node.falseType].map((node) => checker.getTypeFromTypeNode(node))
      return [flags, checkType, extendsType, ...branches]
    }
    if (flags & ts.TypeFlags.IndexedAccess) {
      const { objectType, indexType } = type as ts.IndexedAccessType
      return [flags, objectType, indexType]
    }
    if (flags & ts.TypeFlags.Intersection) return [flags, ...(type as ts.IntersectionType).types]
    if (flags & ts.TypeFlags.Index) return [flags, (type as ts.IndexType).type]
    if (flags & ts.TypeFlags.Substitution) return [flags, (type as ts.SubstitutionType).baseType]
    return [checker.typeToString(type, undefined, ts.TypeFormatFlags.NoTruncation)]
  }

  #compareUnions(before: ts.Type, after: ts.Type, path: string, direction: Direction): string[] {
    const show = (type: ts.Type) => this.#checker.typeToString(type)
    const breaks = alternatives(before).flatMap((type) => {
      const candidates = alternatives(after).filter((each) => isObject(each) === isObject(type))
      const closest = closestMatch(candidates.map((each) => this.#compare(type, each, path, direction)))
      return closest && (closest.length === 0 || isObject(type))
        ? closest
        : [`${path}: no longer includes ${show(type)}`]
    })
    if (breaks.length > 0 || direction === 'input') return breaks
    // A new alternative in a result breaks an exhaustive switch.
    return alternatives(after)
      .filter((each) => alternatives(before).every((type) => this.#compare(type, each, path, direction).length > 0))
      .map((each) => `${path}: may now be ${show(each)}`)
  }

  #publicMembers(type: ts.Type): Map<string, ts.Symbol> {
    const members = type
      .getProperties()
      // No entry point exports these symbols, so a program cannot name the members. `jobs.test.ts` mixes the copies.
      .filter((member) => !/^__@(?:JOBS|TRANSACT)/.test(member.name))
      .filter(
        (member) => !member.name.startsWith('#') && !hasModifier(member.valueDeclaration, ts.ModifierFlags.Private),
      )
    // The name of a member whose key is a symbol ends with a number that differs between versions.
    return new Map(members.map((member) => [member.name.replace(/@\d+$/, ''), member]))
  }

  #compareMembers(before: ts.Type, after: ts.Type, path: string, direction: Direction): string[] {
    const checker = this.#checker
    const [members, successors] = [this.#publicMembers(before), this.#publicMembers(after)]
    const breaks: string[] = []
    for (const [name, member] of members) {
      const [successor, at] = [successors.get(name), `${path}.${name}`]
      if (!successor) breaks.push(`${at}: removed`)
      else if (direction === 'input' && isOptional(member) && !isOptional(successor)) breaks.push(`${at}: now required`)
      else if (direction === 'output' && !isOptional(member) && isOptional(successor))
        breaks.push(`${at}: now optional`)
      else if (!isReadonly(member) && isReadonly(successor)) breaks.push(`${at}: now read-only`)
      else
        breaks.push(
          ...this.#compare(checker.getTypeOfSymbol(member), checker.getTypeOfSymbol(successor), at, direction),
        )
    }
    for (const [name, member] of successors) {
      if (direction === 'input' && !members.has(name) && !isOptional(member))
        breaks.push(`${path}.${name}: now required`)
    }
    for (const { keyType, type } of checker.getIndexInfosOfType(before)) {
      const successor = checker.getIndexInfosOfType(after).find((each) => each.keyType === keyType)
      breaks.push(...this.#compare(type, successor?.type, `${path}[]`, direction))
    }
    for (const kind of [ts.SignatureKind.Call, ts.SignatureKind.Construct]) {
      const overloads = (type: ts.Type) =>
        checker
          .getSignaturesOfType(type, kind)
          .filter((each) => !hasModifier(each.declaration, ts.ModifierFlags.Private))
      for (const signature of overloads(before)) {
        const candidates = overloads(after).map((each) => this.#compareSignatures(signature, each, path, direction))
        breaks.push(...(closestMatch(candidates) ?? [`${path}: no longer callable`]))
      }
    }
    return [...new Set(breaks)]
  }

  #compareSignatures(before: ts.Signature, after: ts.Signature, path: string, direction: Direction): string[] {
    const checker = this.#checker
    const declarations = (signature: ts.Signature) =>
      signature.parameters.map((parameter) => parameter.valueDeclaration as ts.ParameterDeclaration)
    const required = (signature: ts.Signature) =>
      declarations(signature).filter((each) => !each.questionToken && !each.dotDotDotToken).length
    const breaks = before.parameters.flatMap((parameter, index) => {
      const [successor, at] = [after.parameters[index], `${path}(argument ${index + 1})`]
      const isRest = (signature: ts.Signature) => declarations(signature)[index]?.dotDotDotToken !== undefined
      if (!successor || isRest(before) !== isRest(after)) return [`${at}: removed`]
      return this.#compare(
        checker.getTypeOfSymbol(parameter),
        checker.getTypeOfSymbol(successor),
        at,
        opposite(direction),
      )
    })
    if (direction === 'output' && required(after) > required(before)) breaks.push(`${path}: requires more arguments`)
    const result = (signature: ts.Signature) =>
      checker.getTypePredicateOfSignature(signature)?.type ?? signature.getReturnType()
    return [...breaks, ...this.#compare(result(before), result(after), `${path}()`, direction)]
  }
}
