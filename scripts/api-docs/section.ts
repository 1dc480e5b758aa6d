/** Prints the Markdown of one declaration and its members. */
import { wrapComments } from './comments.js'
import { printExamples } from './examples.js'
import { type Signature, splitMembers } from './members.js'

/** A declaration with at least this many members begins with links to them. */
const MANY_MEMBERS = 8

const codeBlock = (code: string): string => `\`\`\`ts\n${wrapComments(code)}\n\`\`\``

const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\w -]/g, '')
    .replaceAll(' ', '-')

/** The space becomes a hyphen in the anchor. A heading such as `Store.traits` would take that of `StoreTraits`. */
const headingOf = (owner: string, member: string): string => `\`${member}\` (${owner})`

export const linkToMember = (owner: string, member: string, file = ''): string =>
  `[\`${member}\`](${file}#${anchorOf(headingOf(owner, member))})`

/** The comments of overloads repeat each other, so the paragraphs that all of them have come first, and only once. */
function printSignatures(signatures: readonly Signature[]): string[] {
  const paragraphs = signatures.map(({ text }) => text.split('\n\n'))
  const isShared = (paragraph: string): boolean => paragraphs.every((each) => each.includes(paragraph))
  const shared = paragraphs[0]?.filter(isShared) ?? []
  if (paragraphs.flat().every(isShared)) return [codeBlock(signatures.map(({ code }) => code).join('\n')), ...shared]
  const own = (text: string): string[] => text.split('\n\n').filter((paragraph) => !isShared(paragraph))
  return [...shared, ...signatures.flatMap(({ code, text }) => [codeBlock(code), ...own(text)])]
}

/** Returns the section's blocks, some of which may be empty. `links` has a link for each type that `code` names. */
export function printSection(
  name: string,
  summary: string,
  code: string,
  links: ReadonlyMap<string, string>,
  inheritedLinks: readonly string[] = [],
  examples: readonly string[] = [],
): string[] {
  const uses = (part: string): string => {
    const words = new Set(part.replace(/\/\*\*[\s\S]*?\*\//g, '').match(/[\w$]+/g))
    const used = [...words].flatMap((word) => links.get(word) ?? [])
    return used.length > 0 ? `Uses ${used.join(', ')}.` : ''
  }
  const { head, members } = splitMembers(code)
  const index = [...members.keys()].map((member) => linkToMember(name, member))
  return [
    `## \`${name}\``,
    summary,
    codeBlock(head),
    uses(head),
    members.size >= MANY_MEMBERS ? `Members: ${index.join(', ')}.` : '',
    inheritedLinks.length > 0 ? `Inherited members: ${inheritedLinks.join(', ')}.` : '',
    ...printExamples(examples),
    ...[...members].flatMap(([member, signatures]) => [
      `### ${headingOf(name, member)}`,
      ...printSignatures(signatures),
      uses(signatures.map((signature) => signature.code).join('\n')),
      ...printExamples(signatures.flatMap((signature) => signature.examples)),
    ]),
  ]
}
