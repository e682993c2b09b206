// SPDX-License-Identifier: Apache-2.0
// The page that `quorate bench --report` writes. The results are JSON inside the page.
import { render } from 'preact'
import { count, latency, plural, short, text } from '../src/format'
import { Plot, type Line } from './plot'
import type { Cluster, Load, Percentile, Results, Run, Usage } from './results'
import './style.css'

const results: Results = JSON.parse(document.getElementById('results')!.textContent!)
const { runs, settings, generator } = results

const millis = (value: number) => text(latency(value * 1000))
const capitalized = (words: string) => words.charAt(0).toUpperCase() + words.slice(1)
const sizeOf = (run: Run) => run.cluster.nodes.length
const listed = (words: string[]) => new Intl.ListFormat('en-GB').format(words)
const allLoads = runs.flatMap((run) => run.loads)
const downNodes = [...new Set(allLoads.flatMap((load) => load.down_nodes))].sort((a, b) => a - b)
const downSentence = (ids: number[], period: string) =>
  `${ids.length > 1 ? 'Nodes' : 'Node'} ${listed(ids.map(String))} ${ids.length > 1 ? 'were' : 'was'} down for all or part of ${period}.`
const percentiles: Record<Percentile, string> = { mean: 'mean', p50: 'median', p90: 'p90', p95: 'p95', p99: 'p99', p999: 'p99.9', max: 'slowest' }
const rateUnits: Record<string, string> = {
  locks: 'acquires and releases',
  queues: 'delivered messages',
  cache: 'reads and writes',
  streams: 'processed records',
}
const routes = {
  leader: 'Each request went to the leader of its data, unless any replica could serve it.',
  any: 'Each client stayed at one node, and the clients were spread over all nodes.',
  given: 'Each client stayed at one of the addresses that were given.',
}

/** The first `texts` columns are aligned to the left. */
function Table({ head, rows, texts = 1 }: { head: string[]; rows: (string | number)[][]; texts?: number }) {
  const align = (column: number) => (column < texts ? 'text' : '')
  return (
    <div class="table">
      <table>
        <thead>
          <tr>{head.map((title, column) => <th class={align(column)}>{title}</th>)}</tr>
        </thead>
        <tbody>
          {rows.map((row) => <tr>{row.map((cell, column) => <td class={align(column)}>{cell}</td>)}</tr>)}
        </tbody>
      </table>
    </div>
  )
}

function Summary() {
  const failures = allLoads.reduce((sum, load) => sum + load.errors + load.unknown_outcomes, 0)
  const pause = Math.max(...allLoads.map((load) => load.longest_pause_ms))
  const rows = runs.flatMap((run) =>
    run.loads.flatMap((load) =>
      load.operations.map(({ name, per_second, latency_ms }) => [load.name, name, sizeOf(run), count(per_second), millis(latency_ms.p50), millis(latency_ms.p99)]),
    ),
  )
  const position = (row: (string | number)[]) => rows.findIndex((other) => other[0] === row[0] && other[1] === row[1])
  const leftOut = new Set(runs.flatMap((run) => run.left_out.map(({ name, reason }) => `The load ${name} was left out: ${reason}.`)))
  return (
    <>
      <p class="verdict">
        {results.interrupted && <span class="warn">{results.interruption} </span>}
        {results.passed ? 'All checks passed. ' : <span class="bad">A check failed. </span>}
        {failures ? plural(failures, 'request') : 'No request'} failed, and the longest pause was {millis(pause)}.
        {!!downNodes.length && <span class="warn"> {downSentence(downNodes, 'the run')}</span>}
      </p>
      {!!rows.length && <Table head={['load', 'operation', 'nodes', 'per second', 'median', 'p99']} rows={[...rows].sort((a, b) => position(a) - position(b))} texts={2} />}
      {[...leftOut].map((sentence) => <p class="warn">{sentence}</p>)}
    </>
  )
}

function clusterSentence({ nodes, version, groups, replication, tls, authenticated }: Cluster): string {
  return (
    `${plural(nodes.length, 'node')} of Quorate ${version}, with ${plural(groups, 'Raft group')} of ${plural(replication, 'replica')} each for the data, ` +
    `and one more group for the cluster's own state. ` +
    `The clients connected ${tls ? 'with' : 'without'} TLS${authenticated ? ', and logged in' : ''}.`
  )
}

function spreadSentence(): string {
  const objects: Record<string, string> = { keys: 'keys', cache: 'keys', locks: 'locks', queues: 'queues' }
  const spread = [...new Set(allLoads.flatMap((load) => objects[load.name] ?? []))]
  if (!settings.partitions || !spread.length) return ''
  return ` The ${listed(spread)} were ${settings.partitions === '1' ? 'in one group' : `spread evenly over ${settings.partitions} groups`}.`
}

function Setup() {
  const { nodes } = runs[0]!.cluster
  const sharesHost = nodes.every(({ address }) => /^(127\.|localhost|\[::1\])/.test(address))
  return (
    <section>
      <h2>What was measured</h2>
      {runs.map((run) => <p>{clusterSentence(run.cluster)}</p>)}
      {!settings.temporary_clusters && (
        <Table
          head={['node', 'address', 'zone', 'version', 'replicas', 'leads', 'reached at the start', 'was down']}
          rows={nodes.map((node) => [node.id, node.address, node.zone || '–', node.version || '–', node.replicas, node.leaders, node.reachable ? 'yes' : 'no', downNodes.includes(node.id) ? 'yes' : 'no'])}
          texts={4}
        />
      )}
      <p>
        The load came from one thread of quorate bench {results.version} on the host {generator.host}, which has {plural(generator.cores, 'core')} ({generator.cpu})
        and {Math.round(generator.memory_gib)} GiB of memory, and runs {generator.kernel}.{' '}
        {sharesHost ? 'All nodes ran on that host too, and shared its CPUs and its disk with the load.' : 'The nodes do not report their hardware.'}
      </p>
      <p>
        Each step was {results.interrupted && 'to be '}measured for {settings.seconds} s, after a warm-up of {settings.warm_up_seconds} s.{' '}
        {settings.rate
          ? `The operations were due at a fixed rate of ${count(settings.rate)} a second, and their latency counts from when they were due.`
          : 'Each client began its next operation as soon as the last one was complete, so the latency includes waiting behind the other clients.'}
        {spreadSentence()}
      </p>
    </section>
  )
}

function scalingLines(name: string): Line[] {
  const measured = runs.flatMap((run) => run.loads.filter((load) => load.name === name && load.operations.length).map((load) => ({ nodes: sizeOf(run), load })))
  const operations = rateUnits[name] ? [''] : measured[0]!.load.operations.map((operation) => operation.name)
  return operations.flatMap((operation, colour) => {
    const line = (label: string, dashed: boolean, valueOf: (load: Load) => number | undefined): Line => ({
      label: [operation, label].filter(Boolean).join(', ') || 'measured',
      colour,
      dashed,
      points: measured.flatMap(({ nodes, load }): Line['points'] => (valueOf(load) == null ? [] : [[nodes, valueOf(load)!]])),
    })
    return [
      line('', false, (load) => (operation ? load.operations.find((each) => each.name === operation) : load)?.per_second),
      line('published', true, (load) => load.published.rows.find((row) => row.operation === operation && row.field === 'per_second')?.published),
    ].filter(({ points }) => points.length)
  })
}

function Scaling() {
  const names = new Set(allLoads.filter((load) => load.operations.length).map((load) => load.name))
  const hasPublishedLine = [...names].flatMap(scalingLines).some((line) => line.dashed)
  return (
    <section>
      <h2>Throughput and the number of nodes</h2>
      <p>
        All nodes of these clusters shared the {plural(generator.cores, 'core')} and the disk of one host. The plots therefore show what replication costs, and not
        what more hosts would gain.{hasPublishedLine && ' A dashed line has the figures that another system has published, from other hardware.'}
      </p>
      <div class="columns two">
        {[...names].map((name) => (
          <Plot title={`${capitalized(name)}: ${rateUnits[name] ?? 'operations'} per second, by cluster size`} lines={scalingLines(name)} format={short} sizes={runs.map(sizeOf)} />
        ))}
      </div>
    </section>
  )
}

function Findings({ load }: { load: Load }) {
  const { duplicates, hit_percent } = load.counters
  const failures = `${plural(load.errors, 'request')} failed without an effect, and ${count(load.unknown_outcomes)} with an unknown outcome.`
  return (
    <ul>
      {load.checks.map((check) => <li class={check.passed ? '' : 'bad'}>{check.passed ? 'Checked' : 'Failed'}: {check.text}.</li>)}
      <li>{load.first_error ? `${failures} The first error was "${load.first_error}".` : 'No request failed.'}</li>
      <li>
        The longest pause was {millis(load.longest_pause_ms)}. {load.elections.length ? `Groups elected a leader ${plural(load.elections.length, 'time')}.` : 'There was no election.'}
      </li>
      {!!load.down_nodes.length && <li class="warn">{downSentence(load.down_nodes, 'this load')}</li>}
      {!!duplicates && <li>Messages that were delivered again: {count(duplicates)}.</li>}
      {hit_percent != null && <li>The nodes served {hit_percent.toFixed(0)} % of the reads from their own memory, counting the warm-up.</li>}
      {load.warnings.map((warning) => <li class="warn">{capitalized(warning)}.</li>)}
    </ul>
  )
}

/** The line of a node is broken while it does not respond. */
function usageLines(load: Load, field: keyof Usage): Line[] {
  const gaps = load.nodes.flatMap(({ timeline }) => timeline.slice(1).map((point, at) => point.seconds - timeline[at]!.seconds)).sort((a, b) => a - b)
  const usualGap = gaps[gaps.length >> 1] ?? Infinity
  return load.nodes.map(({ id, timeline }, colour) => ({
    label: `node ${id}`,
    colour,
    points: timeline.flatMap((point, at): Line['points'] => {
      const isAfterGap = at > 0 && point.seconds - timeline[at - 1]!.seconds > 1.9 * usualGap
      return [...(isAfterGap ? [[point.seconds - usualGap, null] as [number, null]] : []), [point.seconds, point[field]]]
    }),
  }))
}

function Timelines({ load }: { load: Load }) {
  const time = { seconds: load.seconds, marks: load.elections.map((election) => election.seconds) }
  const linesOf = (field: 'per_second' | 'p50_ms' | 'p99_ms', suffix = ''): Line[] =>
    load.operations.map(({ name, timeline }, colour) => ({
      label: name + suffix,
      colour,
      dashed: field === 'p99_ms',
      points: timeline.map((point) => [point.seconds, point[field] ?? null]),
    }))
  const megabytes = (lines: Line[]) => lines.map((line) => ({ ...line, points: line.points.map(([x, y]): [number, number | null] => [x, y == null ? y : y / 2 ** 20]) }))
  return (
    <>
      {load.operations.some(({ timeline }) => timeline.length) && (
        <>
          <Plot title="Operations completed per second, over time" lines={linesOf('per_second')} format={short} time={time} />
          <Plot
            title="Median and 99th percentile of the latency, over time"
            lines={[...linesOf('p50_ms', ', median'), ...linesOf('p99_ms', ', p99')]}
            format={(value) => (value < 1000 ? `${Number(value.toPrecision(1))} ms` : `${value / 1000} s`)}
            time={time}
            logarithmic
          />
        </>
      )}
      {load.nodes.some(({ timeline }) => timeline.length) ? (
        <div class="columns">
          <Plot title="CPU of each node, in % of a core" lines={usageLines(load, 'cpu_percent')} format={(value) => `${value} %`} time={time} height={160} />
          <Plot title="Resident memory of each node" lines={megabytes(usageLines(load, 'memory_bytes'))} format={(value) => `${value} MB`} time={time} height={160} />
          <Plot title="Traffic to other nodes, per second" lines={megabytes(usageLines(load, 'sent_bytes_per_second'))} format={(value) => `${value} MB`} time={time} height={160} />
        </div>
      ) : (
        <p class="faint">The run was too short to show the resources of the nodes.</p>
      )}
    </>
  )
}

function Comparison({ load }: { load: Load }) {
  const { source, about, conditions, rows, is_same_load } = load.published
  const introduction = `This load is modelled on that of ${source}, ${about}.`
  if (!is_same_load) {
    const flags = Object.entries(load.published.settings).map(([name, value]) => `--${name} ${value}`)
    return <p class="faint">{introduction} To compare it with the published figures, run it with {flags.join(' ')}{!!settings.rate && ', and without --rate'}.</p>
  }
  if (!rows.length) return <p class="faint">{introduction} It has published no comparable figures for these operations on this number of nodes.</p>
  const cells = rows.map(({ operation, field, published, measured }) => {
    const format = field === 'per_second' ? count : millis
    const name = field === 'per_second' ? `${operation || rateUnits[load.name]} per second` : `${operation}, ${percentiles[field]} latency`
    return [name, format(measured), format(published)]
  })
  return (
    <>
      <h3>Compared with {source}</h3>
      <Table head={['figure', 'measured here', 'published']} rows={cells} />
      <p class="faint">
        {introduction} The published figures come from different hardware, so they give only the order of magnitude. {conditions}{' '}
        {settings.rate ? 'The rate here was fixed at the published one, and is not the highest possible.' : rows.some((row) => row.field === 'per_second') && 'Latency grows with the rate, so compare it only at the published rate (--rate).'}
      </p>
    </>
  )
}

function LoadSection({ run, load }: { run: Run; load: Load }) {
  const fields = Object.keys(percentiles) as Percentile[]
  return (
    <section class="load">
      <h2>{capitalized(load.name)} on {plural(sizeOf(run), 'node')}{!!load.down_nodes.length && `, ${load.down_nodes.length} of them down for all or part of it`}</h2>
      <p>{load.description} {routes[load.settings.route]}</p>
      <Findings load={load} />
      {load.operations.length ? (
        <>
          <Table
            head={['operation', 'count', 'per second', ...Object.values(percentiles)]}
            rows={load.operations.map((operation) => [operation.name, count(operation.count), count(operation.per_second), ...fields.map((field) => millis(operation.latency_ms[field]))])}
          />
          <Timelines load={load} />
          <Comparison load={load} />
        </>
      ) : (
        <p class="warn">No operation of this load was measured.</p>
      )}
    </section>
  )
}

document.title = `Quorate benchmark: ${results.load === 'all' ? 'all loads' : results.load}`
render(
  <main>
    <h1>{document.title}</h1>
    <p class="faint">{new Date(results.started_at_ms).toISOString().slice(0, 16).replace('T', ' ')} UTC</p>
    <Summary />
    <Setup />
    {runs.length > 1 && <Scaling />}
    {runs.flatMap((run) => run.loads.map((load) => <LoadSection run={run} load={load} />))}
  </main>,
  document.body.appendChild(document.createElement('div')),
)
