/** Templates in which every value is text, unless a template has produced it. */
import { displayText } from '../util/display-text.js'

class Markup {
  readonly source: string

  constructor(source: string) {
    this.source = source
  }
}

export type { Markup }
export type Content = Markup | string | number | false | null | undefined | readonly Content[]

const escapeHtml = (text: string): string => text.replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`)

function render(content: Content): string {
  if (content instanceof Markup) return content.source
  if (Array.isArray(content)) return content.map(render).join('')
  return content || content === 0 ? escapeHtml(displayText(String(content))) : ''
}

/** An attribute's value must be in quotes. */
export const html = (parts: TemplateStringsArray, ...values: readonly Content[]): Markup =>
  new Markup(parts.map((part, index) => part + render(values[index])).join(''))

export type Query = Readonly<Record<string, string | number | undefined>>

/** Every address is only a query string, so the page needs to know neither its path nor its host. */
export const link = (query: Query): string =>
  `?${new URLSearchParams(
    Object.entries(query).flatMap(([name, value]): [string, string][] => (value ? [[name, String(value)]] : [])),
  )}`
