const WHY: Record<string, string> = {
  ENOENT: 'its folder does not exist; make it first',
  ENOTDIR: 'what should be its folder is a file',
  EISDIR: 'it is a folder; name a file in it',
  EACCES: 'you have no permission to write it, or to make it in its folder',
  EROFS: 'it lies on a read-only file system',
  ENXIO: 'nobody reads this FIFO; start its reader first',
  ENAMETOOLONG: 'its name is too long',
  ELOOP: 'its symbolic links lead nowhere',
}

/** Why a file that somebody named could not be opened, and what to do. */
export const whyNotWritten = (code = 'unknown'): string => WHY[code] ?? `it could not be opened (${code})`
