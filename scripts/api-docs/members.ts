/** Takes the members out of a formatted declaration, so that each can have a heading. */
import ts from 'typescript-5'
import { proseOf } from './comments.js'
import { examplesOf } from './examples.js'

export interface Signature {
  readonly code: string
  /** The doc comment, as Markdown. */
  readonly text: string
  readonly examples: readonly string[]
}

export interface Parts {
  /** What is left of the declaration. */
  readonly head: string
  /** The members by name, such as `run()`. A method has a signature for each overload. */
  readonly members: ReadonlyMap<string, readonly Signature[]>
}

type Member = ts.ClassElement | ts.TypeElement

/** Omits the members of a union's variants, because they make sense only beside the rest of their variant. */
function membersOf(node: ts.Node | undefined): readonly Member[] {
  if (!node) return []
  if (ts.isInterfaceDeclaration(node) || ts.isClassDeclaration(node) || ts.isTypeLiteralNode(node)) return node.members
  if (ts.isIntersectionTypeNode(node)) return node.types.flatMap(membersOf)
  if (ts.isVariableStatement(node)) return membersOf(node.declarationList.declarations[0]?.type)
  return ts.isTypeAliasDeclaration(node) ? membersOf(node.type) : []
}

function nameOf(member: Member): string {
  if (ts.isIndexSignatureDeclaration(member)) return '[index]'
  if (!member.name) return ts.isCallSignatureDeclaration(member) ? '(call)' : 'constructor()'
  const name = ts.isStringLiteral(member.name) ? member.name.text : member.name.getText()
  return ts.isMethodDeclaration(member) || ts.isMethodSignature(member) ? `${name}()` : name
}

const commentOf = (member: Member): string => member.getFullText().slice(0, member.getLeadingTriviaWidth()).trim()

function signatureOf(member: Member): Signature {
  const { character } = member.getSourceFile().getLineAndCharacterOfPosition(member.getStart())
  return {
    code: member.getText().replaceAll(`\n${' '.repeat(character)}`, '\n'),
    text: proseOf(commentOf(member)),
    examples: examplesOf(commentOf(member)),
  }
}

/**
 * A class or an interface is reduced to its first line, unless none of its members has a comment. Any other declaration
 * would be incomplete without its members, so it loses only their comments.
 */
export function splitMembers(code: string): Parts {
  const { statements } = ts.createSourceFile('api.d.ts', code, ts.ScriptTarget.Latest, true)
  const members = new Map<string, Signature[]>()
  const heads = statements.map((statement) => {
    const all = membersOf(statement)
    const documented = all.filter(commentOf)
    const isReduced =
      documented.length > 0 && (ts.isInterfaceDeclaration(statement) || ts.isClassDeclaration(statement))
    for (const member of isReduced ? all : documented) {
      members.set(nameOf(member), [...(members.get(nameOf(member)) ?? []), signatureOf(member)])
    }
    if (isReduced) return code.slice(statement.getStart(), statement.members.pos - 1).trim()
    const withoutComment = (text: string, member: Member): string =>
      text.replace(code.slice(member.getStart(undefined, true), member.getStart()), '')
    return documented.reduce(withoutComment, statement.getText())
  })
  return { head: heads.join('\n'), members }
}
