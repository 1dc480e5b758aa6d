/** Reads the subset of HTML that the dashboard writes. Where a browser would guess or repair, this fails. */
import assert from 'node:assert/strict'

export interface PageElement {
  /** The names of the element's ancestors, and its own. */
  readonly path: string
  readonly attributes: Record<string, string>
  /** Without the text of its children. */
  text: string
}

const DOCTYPE = '<!doctype html>'
const VOID_ELEMENTS = ['meta', 'link', 'img', 'input']
const TOKEN = /<(\w+)((?:\s+[\w-]+(?:="[^"'<>]*")?)*)\s*>|<\/(\w+)>|([^<>]+)|(.{1,80})/gs

function decode(text: string): string {
  if (!text.includes('&')) return text
  assert.doesNotMatch(text, /&(?!#\d+;)/)
  return text.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(code))
}

/** Returns the elements in the order of the document. */
export function parsePage(page: string): PageElement[] {
  assert.ok(page.startsWith(DOCTYPE))
  const elements: PageElement[] = []
  const open: PageElement[] = [{ path: '', attributes: {}, text: '' }]
  for (const [, name, list, closed, text, malformed] of page.slice(DOCTYPE.length).matchAll(TOKEN)) {
    if (malformed) assert.fail(`malformed markup: ${malformed}`)
    if (text) open.at(-1).text += decode(text)
    else if (closed) assert.ok(open.pop().path.endsWith(`/${closed}`), `unexpected </${closed}>`)
    else {
      const element = { path: `${open.at(-1).path}/${name}`, attributes: {}, text: '' }
      for (const [, key, value = ''] of list.matchAll(/([\w-]+)(?:="([^"]*)")?/g))
        element.attributes[key] ??= decode(value)
      elements.push(element)
      if (!VOID_ELEMENTS.includes(name)) open.push(element)
    }
  }
  assert.equal(open.at(-1).path, '', 'an element is not closed')
  return elements
}
