/** Identifies the file system of a path, and whether its locks and shared memory are reliable. Performs no I/O. */

/**
 * File systems that several machines can access. SQLite's locks and WAL shared memory are unreliable there, and the
 * machines share no clock. This includes those that share a host directory with a virtual machine, such as `9p`.
 */
const NETWORK = new Set([
  ...[
    'nfs',
    'nfs4',
    'cifs',
    'smb3',
    'smbfs',
    'ncpfs',
    '9p',
    'virtiofs',
    'vboxsf',
    'prl_fs',
    'vmhgfs',
    'afs',
    'coda',
    'davfs',
  ],
  ...['ceph', 'glusterfs', 'lustre', 'gpfs', 'beegfs', 'orangefs', 'pvfs2', 'gfs2', 'ocfs2', 'wekafs', 'panfs'],
])
const NETWORK_FUSE_PREFIXES = [
  ...['sshfs', 'glusterfs', 'ceph', 'nfs', 'smb', 'cifs', 'davfs', 'rclone', 's3fs', 'gcsfuse', 'goofys', 'geesefs'],
  ...['juicefs', 'mount-s3', 'blobfuse', 'curlftpfs', 'seaweedfs', 'moosefs', 'mfs', 'lizardfs', 'vmhgfs', 'portal'],
]

export const isNetwork = (type: string): boolean =>
  NETWORK.has(type) || NETWORK_FUSE_PREFIXES.some((prefix) => type.startsWith(`fuse.${prefix}`))

/** `statfs` magic numbers, in case the mount table is unreadable. They cannot distinguish FUSE file systems. */
const MAGIC: Record<number, string> = {
  0x6969: 'nfs',
  0x517b: 'smbfs',
  0xff534d42: 'cifs',
  0xfe534d42: 'smb3',
  0x564c: 'ncpfs',
  0x01021997: '9p',
  0x6a656a63: 'virtiofs',
  0x786f4256: 'vboxsf',
  0x5346414f: 'afs',
  0x73757245: 'coda',
  0x00c36400: 'ceph',
  0x0bd00bd0: 'lustre',
  0x47504653: 'gpfs',
  0x19830326: 'beegfs',
  0x01161970: 'gfs2',
  0x7461636f: 'ocfs2',
}

export const typeOfMagic = (magic: number): string | null => MAGIC[magic >>> 0] ?? null

/** Decodes the octal escapes that mountinfo uses for spaces and other special characters. */
const decodeOctalEscapes = (text: string): string =>
  text.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)))

export interface Mount {
  /** The mount point, which can be a single file. */
  readonly point: string
  readonly type: string
}

/**
 * Finds the mount that contains `path`, which must be absolute and free of symbolic links. The longest matching mount
 * point wins, and among equal ones the last, which hides the others. Returns null if none matches.
 */
export function mountOf(path: string, mountinfo: string): Mount | null {
  let best: Mount | null = null
  for (const line of mountinfo.split('\n')) {
    const [left, right] = line.split(' - ')
    const escaped = left?.split(' ')[4]
    const type = right?.split(' ')[0]
    if (!escaped || !type) continue
    const point = decodeOctalEscapes(escaped)
    const covers = point === '/' || path === point || path.startsWith(`${point}/`)
    if (covers && point.length >= (best?.point.length ?? 0)) best = { point, type }
  }
  return best
}
