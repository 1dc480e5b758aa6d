import type { TestContext } from 'node:test'

/** Silences the process's warnings during a test, and collects the codes of holdfast's. */
export function watchWarnings(t: TestContext): string[] {
  const codes: string[] = []
  t.mock.method(process, 'emitWarning', (_, options) => {
    if (options?.type === 'HoldfastWarning') codes.push(options.code)
  })
  return codes
}
