export const isExternal = (href) => /^(?:[a-z][a-z\d+.-]*:|\/\/)/i.test(href)

/** Returns the page that shows a path. A directory, or a file that is not Markdown, gets a generated page. */
export const pageOf = (path) => (path.endsWith('.md') ? path : `${path.replace(/\/$/, '')}.md`)
