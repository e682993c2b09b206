// SPDX-License-Identifier: Apache-2.0
// The metrics that an operator of Redis looks at first, for the whole cluster.
import { count } from '../format'
import { redisHitRate } from '../hits'
import { sumOverNodes, type Cluster } from '../live'
import { Fact } from './fact'

export const RedisFacts = ({ now }: { now: Cluster }) => (
  <dl class="card facts">
    <Fact title="Hit rate" value={redisHitRate.value} />
    <Fact title="Evicted keys" value={count(now.services.keys?.evicted)} />
    <Fact title="Connected clients" value={count(sumOverNodes(now, 'redis_clients'))} />
    <Fact title="Blocked clients" value={count(sumOverNodes(now, 'redis_blocked'))} />
    <Fact title="Subscribers" value={count(sumOverNodes(now, 'redis_subscribers'))} />
  </dl>
)
