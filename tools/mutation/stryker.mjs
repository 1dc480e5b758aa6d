/** Runs StrykerJS on one module, in a temporary copy of the source. */
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Stryker } from '@stryker-mutator/core'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const COPIED = ['package.json', 'src', 'lab', 'test/support', 'test/unit']
/** Stryker counts a timeout as caught, so the limit must be far more than a test takes on a busy machine. */
const TIMEOUT_MS = 20_000

const oneLine = (text) => text.replace(/\s+/g, ' ').trim()

/** Describes a mutant by its text, which outlasts edits elsewhere in the file. Stryker counts from 1. */
function describe({ location: { start, end }, replacement, status, statusReason }, lines) {
  const spanned = lines.slice(start.line - 1, end.line)
  spanned[spanned.length - 1] = spanned.at(-1).slice(0, end.column - 1)
  spanned[0] = spanned[0].slice(start.column - 1)
  const hasCrashed = status === 'RuntimeError' && statusReason.includes('Tap process exited')
  return {
    line: oneLine(lines[start.line - 1]),
    code: oneLine(spanned.join('\n')).slice(0, 100),
    becomes: oneLine(replacement).slice(0, 100),
    lineNumber: start.line,
    range: `${start.line}:${start.column - 1}-${end.line}:${end.column - 1}`,
    isCaught: status === 'Killed' || status === 'Timeout' || hasCrashed,
    status,
  }
}

/** Returns the module's mutants. `ranges` limits them to parts of the file, in Stryker's notation. */
export async function mutate({ source, tests }, ranges, concurrency) {
  const copy = mkdtempSync(join(tmpdir(), 'holdfast-mutation-'))
  function removeCopy() {
    process.chdir(ROOT)
    rmSync(copy, { recursive: true, force: true })
  }
  // Stryker answers Ctrl-C by exiting. Its own listener, which restores the copy, has to run first.
  const onInterrupt = () => process.once('exit', removeCopy)
  process.once('SIGINT', onInterrupt)
  try {
    for (const path of COPIED) cpSync(join(ROOT, path), join(copy, path), { recursive: true })
    symlinkSync(join(ROOT, 'node_modules'), join(copy, 'node_modules'), 'junction')
    const lines = readFileSync(join(copy, source), 'utf8').split('\n')
    process.chdir(copy)
    const mutants = await new Stryker({
      inPlace: true,
      mutate: ranges?.map((range) => `${source}:${range}`) ?? [source],
      // A test file starts once for each mutant, and starts sooner as one bundle.
      buildCommand: `esbuild ${tests.join(' ')} --bundle --packages=external --platform=node --format=esm --outbase=. --outdir=dist`,
      testRunner: 'tap',
      tap: {
        testFiles: tests.map((file) => `dist/${file.replace(/ts$/, 'js')}`),
        nodeArgs: ['--test-reporter=tap', '--max-old-space-size=512'],
      },
      plugins: [import.meta.resolve('@stryker-mutator/tap-runner'), import.meta.resolve('./ignore-messages.mjs')],
      ignorers: ['messages'],
      disableTypeChecks: false,
      timeoutMS: TIMEOUT_MS,
      concurrency,
      reporters: [],
      logLevel: 'error',
    }).runMutationTest()
    return mutants.filter(({ status }) => status !== 'Ignored').map((mutant) => describe(mutant, lines))
  } finally {
    process.off('SIGINT', onInterrupt)
    removeCopy()
  }
}
