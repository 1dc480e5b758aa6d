export default {
  output: 'standalone',
  // The standby thread, which keeps leases during synchronous work, runs files of holdfast that nothing imports.
  serverExternalPackages: ['holdfast'],
  outputFileTracingIncludes: { '/*': ['./node_modules/holdfast/dist/**/*'] },
}
