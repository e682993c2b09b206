// SPDX-License-Identifier: Apache-2.0
// How a Redis client reaches a node. The Redis port uses TLS if the HTTP port does.
import { quoted } from './format'

const hasTls = location.protocol === 'https:'

export const redisUrl = (address: string): string => `${hasTls ? 'rediss' : 'redis'}://${address}`

export function redisCli(address: string): string {
  const colon = address.lastIndexOf(':')
  const host = address.slice(0, colon).replace(/^\[|\]$/g, '')
  return `redis-cli${host === '127.0.0.1' ? '' : ` -h ${quoted(host)}`} -p ${address.slice(colon + 1)}${hasTls ? ' --tls --cacert ca.pem' : ''}`
}
