/** `npm run docs:results` fills the manual's tables from the latest results, and publishes those that it cites. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fillTables, linkedResults, manualPages } from './results/fill.js'
import { factOf, fileNameOf, LATEST, PUBLISHED, ROOT } from './results/record.js'

const renewed = new Set<string>()

function readResult(name: string): string {
  if (existsSync(join(ROOT, LATEST, name))) renewed.add(name)
  return readFileSync(join(ROOT, renewed.has(name) ? LATEST : PUBLISHED, name), 'utf8')
}

// Nothing is written unless every page can be filled.
const changes = manualPages().flatMap((file) => {
  const before = readFileSync(file, 'utf8')
  const after = fillTables(before, (command) => readResult(fileNameOf(command)))
  for (const name of linkedResults(before)) readResult(name)
  return after === before ? [] : [{ file, after }]
})
for (const name of renewed) {
  const exitCode = factOf(readResult(name), 'Exit code')
  renameSync(join(ROOT, LATEST, name), join(ROOT, PUBLISHED, name))
  console.log(`Published ${name}, whose run ${exitCode === '0' ? 'passed' : 'FAILED'}. Check the text that cites it.`)
}
for (const { file, after } of changes) {
  writeFileSync(file, after)
  console.log(`Updated ${relative(ROOT, file)}. Check the text around its tables, and the README's headlines.`)
}
