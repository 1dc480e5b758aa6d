/** `site.mjs` copies this directory to `dist/source/.vitepress`, and writes `site.json` there. */
import { slug } from 'github-slugger'
import { isExternal, pageOf } from './links.mjs'
import { search } from './search.mjs'
import site from './site.json'

/** Makes pages that were written for GitHub mean the same on the site. */
function likeGitHub(markdown) {
  markdown.core.ruler.push('links-to-files', ({ tokens }) => {
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      if (token.type !== 'link_open' || isExternal(token.attrGet('href'))) continue
      token.attrSet('href', token.attrGet('href').replace(/^[^#]+/, pageOf))
    }
  })
  // Vue would evaluate the text between double braces.
  for (const name of ['text', 'code_inline']) {
    const render = markdown.renderer.rules[name]
    markdown.renderer.rules[name] = (...args) => render(...args).replaceAll('{{', '&#123;&#123;')
  }
}

export default {
  title: 'holdfast',
  description: site.description,
  base: site.base,
  // Keeps the sidebar out of every page's HTML.
  metaChunk: true,
  // Without this, browsers ask for an icon outside the base path.
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  ignoreDeadLinks: 'localhostLinks',
  markdown: { anchor: { slugify: (text) => slug(text) }, attrs: { disable: true }, config: likeGitHub },
  // The search index is one large chunk, which a browser loads only when the reader searches.
  vite: { build: { chunkSizeWarningLimit: 2_000 } },
  transformPageData({ relativePath, frontmatter }) {
    if (relativePath.startsWith('docs/api/')) frontmatter.pageClass = 'signatures'
  },
  themeConfig: {
    nav: [
      { text: 'Manual', link: '/docs/README.md', activeMatch: '^/docs/' },
      { text: 'Examples', link: '/examples/README.md', activeMatch: '^/examples' },
      { text: `Changelog (${site.version})`, link: '/CHANGELOG.md' },
    ],
    sidebar: site.sidebar,
    outline: [2, 3],
    search,
  },
}
