/** Finds the files of the site by following the manual's links, and reports the links that are dead. */
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join, posix } from 'node:path'
import GithubSlugger from 'github-slugger'
import MarkdownIt from 'markdown-it'
import { isExternal, pageOf } from './vitepress/links.mjs'

const PICTURE = /\.(?:png|svg)$/
const NOT_LISTED = /(?:^|\/)(?:\.|node_modules\/|dist\/)|^(?:docs\/internals|results\/latest)\//
/** The languages of files, by extension. Other files are shown as plain text. */
const LANGUAGES = { js: 'js', mjs: 'js', ts: 'ts', json: 'json', sh: 'sh', sql: 'sql', yaml: 'yaml', yml: 'yaml' }

const markdown = new MarkdownIt({ html: true })

const textOf = (tokens) =>
  tokens.map(({ type, content }) => (type === 'text' || type === 'code_inline' ? content : '')).join('')

/** Returns a page's title, anchors and links. Each link has the `##` heading above it as its `section`. */
function parse(path, content) {
  const page = { content, title: undefined, anchors: new Set(), links: [] }
  const slugger = new GithubSlugger()
  const tokens = markdown.parse(content, {})
  let section
  for (const [index, { children }] of tokens.entries()) {
    if (!children) continue
    const { type, tag } = tokens[index - 1]
    if (type === 'heading_open') {
      const text = textOf(children)
      page.anchors.add(slugger.slug(text))
      page.title ??= text
      if (tag === 'h2') section = text
    }
    for (const [start, child] of children.entries()) {
      const href = child.attrGet('href') ?? child.attrGet('src')
      if (href === null || isExternal(href)) continue
      const [file, anchor] = href.split('#').map(decodeURIComponent)
      const target = file === '' ? path : posix.join(posix.dirname(path), file).replace(/\/$/, '')
      const end = children.findIndex(({ type }, at) => at > start && type === 'link_close')
      const text = textOf(children.slice(start, end))
      page.links.push({ href, text, target, anchor, section, isPicture: child.type === 'image' })
    }
  }
  return page
}

function filesBelow(root, directory) {
  return readdirSync(join(root, directory), { recursive: true })
    .map((path) => posix.join(directory, path.replaceAll('\\', '/')))
    .filter((path) => !NOT_LISTED.test(path) && statSync(join(root, path)).isFile())
    .sort()
}

/** Returns the Markdown that shows a path: the file itself, its text in a code block, or a list of a directory's files. */
function markdownOf(root, path) {
  const heading = `# \`${path}\`\n\n`
  if (PICTURE.test(path)) return `${heading}![${path}](${posix.basename(path)})\n`
  if (statSync(join(root, path)).isDirectory()) {
    const item = (file) => `- [\`${posix.relative(path, file)}\`](${posix.relative(posix.dirname(path), file)})\n`
    return heading + filesBelow(root, path).map(item).join('')
  }
  const text = readFileSync(join(root, path), 'utf8')
  if (path.endsWith('.md')) return text
  const fence = '`'.repeat(Math.max(2, ...(text.match(/`+/g) ?? []).map((run) => run.length)) + 1)
  return `${heading}${fence}${LANGUAGES[posix.extname(path).slice(1)] ?? 'text'}\n${text.trimEnd()}\n${fence}\n`
}

/** Unlike `existsSync`, this requires the right case on macOS and Windows too, and stays inside the repository. */
function exists(root, path) {
  let parent = root
  for (const name of path.split('/')) {
    if (!statSync(parent).isDirectory() || !readdirSync(parent).includes(name)) return false
    parent = join(parent, name)
  }
  return true
}

/** The home page shows the README's first program, which the tests run. Its buttons are links in its front matter. */
function homePage(root) {
  const [example] = /^```[jt]s\r?\n[\s\S]*?^```/m.exec(readFileSync(join(root, 'README.md'), 'utf8'))
  const home = readFileSync(new URL('home.md', import.meta.url), 'utf8').replace('<!-- example -->', () => example)
  const page = parse('index.md', home)
  for (const [, target] of home.matchAll(/\blink: \/(\S+)/g)) page.links.push({ href: `/${target}`, target })
  return page
}

/** Returns the site's pages and pictures by path, and a message for each dead link. */
export function collectFiles(root) {
  const files = new Map([['index.md', homePage(root)]])
  const addPage = (path) => {
    if (!files.has(pageOf(path))) files.set(pageOf(path), parse(pageOf(path), markdownOf(root, path)))
    return files.get(pageOf(path))
  }
  const manual = filesBelow(root, 'docs').filter((path) => path.endsWith('.md'))
  for (const path of ['README.md', 'CHANGELOG.md', 'examples/README.md', ...manual]) addPage(path)

  const deadLinks = []
  // The loop also visits the pages that it adds.
  for (const [path, { links = [] }] of files) {
    for (const { href, target, anchor, isPicture } of links) {
      if (!files.has(target) && !exists(root, target)) deadLinks.push(`${path}: dead link to ${href}: no such file`)
      else if (isPicture) files.set(target, { content: readFileSync(join(root, target)) })
      else if (!addPage(target).anchors.has(anchor) && anchor) {
        deadLinks.push(`${path}: dead link to ${href}: no such heading`)
      }
    }
  }
  return { files, deadLinks }
}
