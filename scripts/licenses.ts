/** Collects the licences of the packages in a bundle. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns one notice for each package that `files` belong to. Throws if a package has no licence text. */
export function licenseNotices(files: readonly string[]): string {
  const packages = files.flatMap((file) => /^.*[\\/]node_modules[\\/](?:@[^\\/]+[\\/])?[^\\/]+/.exec(file)?.[0] ?? [])
  const notices = [...new Set(packages)].map((directory) => {
    const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'))
    return `==== ${name} ${version} (${license}) ====\n\n${licenseText(directory).trim()}\n`
  })
  return notices.sort().join('\n')
}

function licenseText(directory: string): string {
  const read = (pattern: RegExp): string =>
    readdirSync(directory)
      .filter((file) => pattern.test(file))
      .map((file) => readFileSync(join(directory, file), 'utf8'))
      .join('\n')
  const text = read(/^(?:licen[cs]e|notice)/i) || /^#+ licen[cs]e\s(.*copyright.*)/ims.exec(read(/^readme/i))?.[1]
  if (!text) throw new Error(`Cannot bundle ${directory}: no licence text was found`)
  return text
}
