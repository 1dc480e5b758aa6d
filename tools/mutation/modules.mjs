/** The modules that are mutated. Each is run against its own test files only, which keeps a run short. */
const core = (name) => ({ source: `src/core/${name}.ts`, tests: [`test/unit/core/${name}.test.ts`] })
const quorum = (name) => ({ source: `src/stores/quorum/${name}.ts`, tests: [`test/unit/quorum/${name}.test.ts`] })

export const MODULES = {
  acquisition: core('acquisition'),
  verdict: { ...core('acquisition'), source: 'src/core/verdict.ts' },
  patience: { ...core('acquisition'), source: 'src/core/patience.ts' },

  attempt: core('attempt'),
  dispatcher: core('dispatcher'),

  'active-lease': core('active-lease'),
  renewer: core('renewer'),
  deadline: core('deadline'),
  release: core('release'),
  run: core('run'),

  'quorum-acquire': quorum('acquire'),
  'quorum-renew': quorum('renew'),

  'quorum-votes': quorum('votes'),
}
