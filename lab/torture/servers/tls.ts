export interface Certificates {
  /** The CA certificate that clients must trust, in PEM format. */
  readonly ca: string
  readonly caFile: string
  readonly certFile: string
  readonly keyFile: string
}

/** Writes a server's certificate files into its directory. */
export type CertificateSource = (directory: string) => Certificates
