/** The changes that a release makes to the repository's files. Making them a second time changes nothing. */

export interface Release {
  readonly version: string
  /** In the form YYYY-MM-DD. */
  readonly date: string
}

/** Returns the text that a file has in the release. `path` is relative to the root, with forward slashes. */
export function setVersion(path: string, text: string, { version, date }: Release): string {
  switch (path) {
    case 'package.json':
    case 'package-lock.json': {
      const json = JSON.parse(text)
      json.version = version
      if (json.packages) json.packages[''].version = version
      return `${JSON.stringify(json, null, 2)}\n`
    }
    case 'src/util/package-version.ts':
      return text.replace(/(?<=PACKAGE_VERSION = ')[^']*/, version)
    case 'CHANGELOG.md':
      return text.replace(/^## .*/m, `## ${version} (${date})`)
    default:
      // A version by itself names a past release, or the one that was measured.
      return text.replace(/(?<=\bholdfast-)\d+\.\d+\.\d+(?=\.tgz\b)/g, version)
  }
}

/** Whether `setVersion` applies to a file. */
export const mayNameVersion = (path: string): boolean =>
  /^(?:package(?:-lock)?\.json|src\/util\/package-version\.ts|README\.md|CHANGELOG\.md)$/.test(path) ||
  /^(?:docs\/.*\.md|examples\/.*)$/.test(path)
