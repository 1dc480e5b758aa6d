/** Unpacks etcd 3.5 from a newer suite of Debian. The system's packages, sources and package lists stay as they are. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { TOOLS_DIRECTORY } from '../host/toolchains.js'

const SUITE = 'trixie'
const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg'
const HOME = join(TOOLS_DIRECTORY, 'etcd35')

/** Returns the Debian archive that this machine installs from, if it has one. */
function findArchive(): string | undefined {
  const args = ['indextargets', '--format', '$(REPO_URI)', 'Origin: Debian', 'Label: Debian']
  return spawnSync('apt-get', args, { encoding: 'utf8' }).stdout?.split('\n')[0] || undefined
}

function install(archive: string): void {
  mkdirSync(TOOLS_DIRECTORY, { recursive: true })
  const cwd = mkdtempSync(`${HOME}-`)
  try {
    for (const directory of ['lists/partial', 'sources']) mkdirSync(join(cwd, directory), { recursive: true })
    writeFileSync(join(cwd, 'sources/debian.list'), `deb [signed-by=${KEYRING}] ${archive} ${SUITE} main\n`)
    const settings = [
      'Dir::Etc::SourceList=/dev/null',
      `Dir::Etc::SourceParts=${cwd}/sources`,
      `Dir::State::Lists=${cwd}/lists`,
      'Dir::State::Status=/dev/null',
      `Dir::Cache=${cwd}`,
      'Acquire::Languages=none',
    ].flatMap((setting) => ['-o', setting])
    const run = (program: string, ...args: string[]) => execFileSync(program, args, { cwd, stdio: 'pipe' })
    run('apt-get', ...settings, 'update', '-qq')
    run('apt-get', ...settings, 'download', '-qq', 'etcd-server', 'etcd-client')
    for (const file of readdirSync(cwd).filter((name) => name.endsWith('.deb'))) run('dpkg-deb', '-x', file, 'root')
    renameSync(join(cwd, 'root/usr'), HOME)
  } finally {
    rmSync(cwd, { recursive: true, force: true })
  }
}

/** Returns the directory of `etcd` and `etcdctl`, or `undefined` if this machine does not use Debian's archive. */
export function installEtcd35(): string | undefined {
  if (!existsSync(HOME)) {
    const archive = findArchive()
    if (!archive) return undefined
    install(archive)
  }
  return join(HOME, 'bin')
}
