/** `npm run docs:results` fills the manual's tables from the latest results, and publishes those that it cites. */
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { Catalog } from './results/catalog.js'
import { fillTables, linkedResults, manualPages } from './results/fill.js'
import { factOf, LATEST, PUBLISHED, ROOT } from './results/record.js'

const catalog = new Catalog(ROOT)

// Nothing is written unless every page can be filled.
const changes = manualPages().flatMap((file) => {
  const before = readFileSync(file, 'utf8')
  const after = fillTables(before, (command) => catalog.byCommand(command))
  for (const name of linkedResults(before)) catalog.byName(name)
  return after === before ? [] : [{ file, after }]
})
for (const [name, latest] of catalog.renewed) {
  const hasPassed = factOf(latest.text, 'Exit code') === '0'
  renameSync(join(ROOT, LATEST, latest.name), join(ROOT, PUBLISHED, name))
  console.log(`Published ${name}, whose run ${hasPassed ? 'passed' : 'FAILED'}. Check the text that cites it.`)
}
for (const { file, after } of changes) {
  writeFileSync(file, after)
  console.log(`Updated ${relative(ROOT, file)}. Check the text around its tables, and the README's headlines.`)
}
