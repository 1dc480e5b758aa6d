import { DynamodbServer } from '../../../lab/torture/servers/dynamodb.js'
import { freePort } from '../../../lab/torture/servers/ports.js'

export { DynamodbServer }

/**
 * Starts dynalite with the table `holdfast`, and points the AWS variables of this process at it. The caller must call
 * `end()`.
 */
export async function dynamodbServer(): Promise<DynamodbServer> {
  const server = new DynamodbServer(await freePort())
  server.isolateEnvironment()
  try {
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
