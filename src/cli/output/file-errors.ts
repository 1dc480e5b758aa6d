const REASONS: Record<string, string> = {
  ENOENT: 'its directory does not exist; create it first',
  ENOTDIR: 'a component of the path is not a directory',
  EISDIR: 'it is a directory; specify a file',
  EACCES: 'permission denied; check the permissions of the file and its directory',
  EROFS: 'it is on a read-only file system',
  ENXIO: 'the FIFO has no reader; start the reader first',
  ENAMETOOLONG: 'the file name is too long',
  ELOOP: 'too many levels of symbolic links',
}

/** Explains the error code from a failed attempt to open a file for writing. */
export const describeOpenError = (code = 'unknown'): string => REASONS[code] ?? `it could not be opened (${code})`
