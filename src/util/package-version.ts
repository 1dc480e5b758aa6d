/** The version in `package.json`, which a bundled copy cannot read. A test compares the two. */
export const PACKAGE_VERSION = '0.12.0'
