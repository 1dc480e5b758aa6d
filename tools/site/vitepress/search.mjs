/** VitePress sends the functions in `miniSearch` to the browser as text, so they cannot use anything around them. */
export const search = {
  provider: 'local',
  options: {
    // Leaves out the example files and the measurements, whose words would crowd out the pages that explain them.
    _render: (text, env, markdown) =>
      /^(?:docs\/|README|CHANGELOG)/.test(env.relativePath) ? markdown.render(text, env) : '',
    miniSearch: {
      options: {
        // A code such as ERR_LEASE_HELD is one word. The index also has its endings, LEASE_HELD and HELD.
        tokenize: (text, field) => {
          const words = text.match(/[\p{L}\p{N}_]+/gu) ?? []
          if (field === undefined) return words
          return words.flatMap((word) => word.split('_').map((_, start, parts) => parts.slice(start).join('_')))
        },
      },
      searchOptions: {
        combineWith: 'AND',
        fuzzy: (term) => (term.includes('_') ? false : 0.2),
        // The list of errors comes first for a code. Signatures and past releases come after the manual's own pages.
        boostDocument: (id, term) => {
          if (id.includes('/docs/reference/errors.') && term.includes('_')) return 10
          return /\/docs\/(?:api|upgrading)\/|\/CHANGELOG\./.test(id) ? 0.3 : 1
        },
      },
    },
  },
}
