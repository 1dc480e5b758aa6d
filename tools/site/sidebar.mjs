/** Derives the sidebar from the manual's table of contents. */
import { posix } from 'node:path'
import { pageOf } from './vitepress/links.mjs'

const CONTENTS = 'docs/README.md'
/** The later groups start closed, unless they contain the page that is shown. */
const OPEN_GROUPS = 4

const isManual = (path) => path.startsWith('docs/') && path.endsWith('.md')

/** VitePress takes a sidebar's text as HTML. */
const escapeHtml = (text) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')

/** Whether `parent` introduces the directory of `path`, as `a/README.md` and `a.md` do for `a/b.md`. */
const introduces = (parent, path) => [`${posix.dirname(path)}/README.md`, `${posix.dirname(path)}.md`].includes(parent)

/**
 * Returns a group for each `##` section of the contents, with the pages that it links to. A page that the contents
 * leave out goes below the page that introduces its directory and links to it. `unlisted` has the remaining pages.
 */
export function sidebarOf(files) {
  const linksOf = (path) =>
    files
      .get(path)
      .links.map(({ target, text, section }) => ({ path: pageOf(target), text, section }))
      .filter((link) => files.has(link.path) && isManual(link.path))

  const sections = new Map()
  const placed = new Set([CONTENTS])
  const place = (path) => !placed.has(path) && placed.add(path)
  for (const { path, text, section } of linksOf(CONTENTS)) {
    if (section !== undefined && place(path)) sections.set(section, [...(sections.get(section) ?? []), { path, text }])
  }

  const itemOf = ({ path, text = files.get(path).title }) => {
    const children = linksOf(path).filter((link) => introduces(path, link.path) && place(link.path))
    const item = { text: escapeHtml(text), link: `/${path}` }
    return children.length === 0
      ? item
      : { ...item, collapsed: true, items: children.map(({ path }) => itemOf({ path })) }
  }
  const sidebar = [...sections].map(([text, pages], index) => ({
    text: escapeHtml(text),
    collapsed: index >= OPEN_GROUPS,
    items: pages.map(itemOf),
  }))
  return { sidebar, unlisted: [...files.keys()].filter((path) => isManual(path) && !placed.has(path)) }
}
