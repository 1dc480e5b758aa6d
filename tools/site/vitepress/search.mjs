/** VitePress sends the functions in `miniSearch` to the browser as text, so they cannot use anything around them. */
export const search = {
  provider: 'local',
  options: {
    // Leaves out the example files and the measurements, whose words would crowd out the pages that explain them.
    _render: (text, env, markdown) =>
      /^(?:docs\/|README|CHANGELOG)/.test(env.relativePath) ? markdown.render(text, env) : '',
    miniSearch: {
      options: {
        // A code such as ERR_LEASE_HELD is one term. Its leading underscore keeps it from matching the start of a word.
        // The index, for which `field` is set, also has the words of the code.
        tokenize: (text, field) =>
          (text.match(/[\p{L}\p{N}]+(?:_[\p{L}\p{N}]*)*/gu) ?? []).flatMap((word) => {
            if (!/^(?:err|holdfast)_/i.test(word)) return word.split('_')
            return field === undefined ? `_${word}` : [`_${word}`, ...word.split('_')]
          }),
      },
      searchOptions: {
        combineWith: 'AND',
        // Every term must match, so the small words of a question would hide the answer.
        processTerm: (term) => (/^(?:a|an|the|to|of|in|on|is|do|i|my|how)$/i.test(term) ? null : term.toLowerCase()),
        // A short word is one letter away from unrelated words, as "down" is from "own".
        fuzzy: (term) => (term.startsWith('_') || term.length < 5 ? false : 0.2),
        // The list of errors comes first for a code. Signatures and past releases come after the manual's own pages.
        boostDocument: (id, term) => {
          if (id.includes('/docs/reference/errors.') && term.startsWith('_')) return 10
          // An option or a method that has the name comes before the store interface's fields of the same name.
          const [, member, owner] = /\/docs\/api\/.*#(\w+)-(\w*options|leases?)$/.exec(id) ?? []
          if (member === term) return /^(?:leases|leasesoptions|acquireoptions)$/.test(owner) ? 0.7 : 0.45
          return /\/docs\/api\/|\/CHANGELOG\./.test(id) ? 0.3 : 1
        },
      },
    },
  },
}
