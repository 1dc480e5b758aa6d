/** `npm run docs:results` fills the manual's tables from the latest results, and publishes the files that it used. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fillTables, manualPages } from './results/fill.js'
import { fileNameOf, LATEST, PUBLISHED, ROOT } from './results/record.js'

const renewed = new Set<string>()

function resultOf(command: string): string {
  const name = fileNameOf(command)
  if (existsSync(join(ROOT, LATEST, name))) renewed.add(name)
  return readFileSync(join(ROOT, renewed.has(name) ? LATEST : PUBLISHED, name), 'utf8')
}

// Nothing is written unless every page can be filled.
const changes = manualPages().flatMap((file) => {
  const before = readFileSync(file, 'utf8')
  const after = fillTables(before, resultOf)
  return after === before ? [] : [{ file, after }]
})
for (const name of renewed) renameSync(join(ROOT, LATEST, name), join(ROOT, PUBLISHED, name))
for (const { file, after } of changes) {
  writeFileSync(file, after)
  console.log(`Updated ${relative(ROOT, file)}. Check the text around its tables, and the README's headlines.`)
}
