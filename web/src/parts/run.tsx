// SPDX-License-Identifier: Apache-2.0
// One run: how far it is, what each worker did, and what failed, with its output.
import { useEffect, useMemo, useState } from 'preact/hooks'
import { ask, Refusal } from '../api'
import { count, duration, plural, quoted } from '../format'
import { copy } from '../keys'
import { go, link, route } from '../router'
import { Act, type Action } from './action'
import { Nothing, Refused } from './empty'
import { seen, useFetched } from './fetched'
import { Bad, Legend, Page, Warn } from './page'
import { every, isBroken, linkTo, OneTask, pathOf, poolFlag, Tasks, type Attempt, type Task } from './task'
import { Timeline, type Bar } from './timeline'

export interface Run {
  name: string
  pool: string
  state: 'open' | 'sealed' | 'ended'
  outcome: 'none' | 'passed' | 'failed' | 'cancelled' | 'timed_out'
  reason?: string
  tasks: number
  blocked: number
  waiting: number
  running: number
  passed: number
  skipped: number
  failed: number
  lost: number
  cancelled: number
  not_run: number
  flaky: number
  expected_left_ms: number
  created_at_ms: number
  age_ms: number
  ended_at_ms?: number
  /** Why its tasks wait; those that are stuck come first. */
  waits?: { why: string; stuck: boolean; tasks: number }[]
  unfit?: string[]
}

export const ended = (run: Run) => run.passed + run.skipped + run.failed + run.lost + run.cancelled + run.not_run
export const broken = (run: Run) => run.failed + run.lost
/** The first reason why tasks cannot run until somebody acts. */
export const stuck = (run: Run) => run.waits?.find((each) => each.stuck)

/** How far a run is: ended tasks, and among them those that failed. */
export function Progress({ run }: { run: Run }) {
  const share = (tasks: number) => `${run.tasks ? (100 * tasks) / run.tasks : 0}%`
  return (
    <span class="progress" role="img" aria-label={`${count(ended(run))} of ${plural(run.tasks, 'task')} ended`}>
      <i style={{ width: share(ended(run) - broken(run) - run.flaky) }} />
      <i class="bad" style={{ width: share(broken(run)) }} />
      <i class="warn" style={{ width: share(run.flaky) }} />
    </span>
  )
}

function cancelling(run: Run, again: () => void): Action {
  return {
    title: 'Cancel',
    verb: 'Cancel the run',
    danger: true,
    effect: `Ends the ${plural(run.running, 'task')} that ${run.running === 1 ? 'runs' : 'run'}, and does not start the ${plural(run.waiting + run.blocked, 'task')} that ${run.waiting + run.blocked === 1 ? 'waits' : 'wait'}.`,
    command: `quorate runs cancel ${quoted(run.name)}${poolFlag(run)}`,
    run: async (key) => {
      await ask(`${pathOf(run)}/cancel`, { method: 'POST', json: { pool: run.pool }, headers: { 'Idempotency-Key': key } })
      again()
    },
  }
}

/** "web-pytest-1f6b09c2": quorate test names its runs after the folder of the tests. */
// Release 0.3.0 wrote "list" for "commands".
const testRun = /^(.+)-(?:pytest|ctest|gtest|commands|list)-[0-9a-f]{8}$/
const execRun = /^exec-[0-9a-f]{16}$/

/** Tests start from their folder, which no node has. So the page only gives the command. */
function repeating(run: Run, title: string, which: string, command: string): Action {
  return {
    title,
    verb: 'Copy the command',
    effect: <>Call the command in the folder <b class="mono">{testRun.exec(run.name)![1]}</b>, where this run was started. It runs the tests that {which} in the last run there.</>,
    command,
    run: async () => {
      if (!(await copy(command))) throw new Refusal('unavailable', 'The browser does not allow the page to copy. Select the command instead.', 'no', 0)
      return 'The command is copied.'
    },
  }
}

function Repeat({ run }: { run: Run }) {
  if (run.state !== 'ended' || !testRun.test(run.name)) return null
  return (
    <>
      {run.cancelled > 0 && <Act of={repeating(run, 'Run the rest', 'got no result', 'quorate test rerun')} />}
      {broken(run) > 0 && <Act of={repeating(run, 'Rerun failures', 'failed', 'quorate test --last-failed')} />}
    </>
  )
}

function storyOf(run: Run) {
  const failed = broken(run) > 0 && <Bad>{count(broken(run))} failed</Bad>
  if (run.state !== 'ended') {
    const holdup = stuck(run)
    if (holdup) return <><Warn>{plural(holdup.tasks, 'task')} cannot run</Warn>: {holdup.why}.{failed && <> {failed}.</>}</>
    const left = run.expected_left_ms && run.running ? ` About ${duration(run.expected_left_ms / run.running)} left.` : ''
    return <>{count(ended(run))} of {plural(run.tasks, 'task')} ended{failed && <>, {failed}</>}.{left}</>
  }
  const took = duration((run.ended_at_ms ?? 0) - run.created_at_ms)
  if (run.outcome === 'passed') return `All ${plural(run.tasks, 'task')} passed in ${took}.`
  if (run.outcome === 'cancelled') return `The run was cancelled after ${took}${run.reason ? `: ${run.reason}` : ''}.`
  return <>{failed || <Bad>It failed</Bad>} of {plural(run.tasks, 'task')}, in {took}.</>
}

/** Why tasks wait, unless the sentence at the top has said it all. */
function Waits({ run }: { run: Run }) {
  const lines = [
    ...(run.waits ?? []).filter((each) => each !== stuck(run)).map(({ tasks, why, stuck }) => ({ stuck, text: `${plural(tasks, 'task')} ${tasks === 1 ? 'waits' : 'wait'}: ${why}.` })),
    ...(run.state === 'ended' ? [] : (run.unfit ?? [])).map((worker) => ({ stuck: true, text: `A worker has refused the run. ${worker}` })),
  ]
  return lines.length ? <ul class="holdups" aria-label="Why tasks wait">{lines.map(({ text, stuck }) => <li key={text} class={stuck ? 'warn' : 'second'}>{text}</li>)}</ul> : null
}

const pageSize = 2000

/** The tasks that have begun or ended. After the first time, only those that have changed are read. */
function useTasks(path: string, pool: string): Task[] | null {
  const [tasks, setTasks] = useState<Task[] | null>(null)
  useEffect(() => {
    const controller = new AbortController()
    const known = new Map<number, Task>()
    let after = 0
    let over = false
    let timer = 0
    const read = async () => {
      for (let more = true; more; ) {
        const page = await ask<{ tasks: Task[]; ended: boolean }>(`${path}/events`, { query: { pool, after, limit: pageSize }, signal: controller.signal })
        for (const task of page.tasks) known.set(task.task, task)
        after = page.tasks.at(-1)?.sequence ?? after
        more = page.tasks.length === pageSize
        over = page.ended && !more
        if (page.tasks.length || !after) setTasks([...known.values()].sort((a, b) => a.task - b.task))
      }
    }
    const look = async () => {
      await seen()
      await read().catch(() => {})
      if (!controller.signal.aborted && !over) timer = setTimeout(look, every)
    }
    void look()
    return () => {
      controller.abort()
      clearTimeout(timer)
    }
  }, [path, pool])
  return tasks
}

/** It ran to its end, but an earlier worker was lost with it. */
const wasMoved = (task: Task) => task.tries > 1 && !task.flaky && !isBroken(task)
/** Each of them is asked for. */
const movedMax = 64

/** `tasks`: in the order in which a worker runs those of a batch. */
function barsOf(tasks: Task[], troubled: Task[], now: number): Bar[] {
  // A batch is leased at one time, but each of its tasks begins when the one before it has ended.
  const ends = new Map<string, number>()
  const bar = (task: Task, { attempt, worker, started_at_ms: leased, duration_ms: took }: Attempt, kind: Bar['kind'], until = 0): Bar[] => {
    if (!attempt || !worker || !leased) return []
    const batch = attempt.split('-')[2]!
    const from = ends.get(batch) ?? leased
    const to = kind === 'running' ? Math.max(now, from) : Math.max(from + (took ?? 0), until)
    ends.set(batch, kind === 'running' || kind === 'lost' ? Infinity : to)
    return from < Infinity ? [{ id: task.task, name: task.name, worker, from, to, kind }] : []
  }
  const kindOf = (task: Task, { verdict }: Attempt) => (verdict === 'lost' ? 'lost' : task.flaky ? 'flaky' : isBroken({ verdict }) ? 'failed' : 'done')
  // Nobody knows when a worker was lost, but by the next attempt it was.
  const next = (task: Task, i: number) => task.others![i + 1]?.started_at_ms ?? task.started_at_ms
  const retried = new Map(troubled.map((task) => [task.task, task]))
  return tasks.flatMap((task) => [
    // What was tried before counts, too: a worker was busy with it.
    ...(retried.get(task.task)?.others ?? []).flatMap((other, i) => bar(task, other, kindOf(task, other), other.verdict === 'lost' ? next(retried.get(task.task)!, i) : 0)),
    ...bar(task, task, task.state === 'running' ? 'running' : task.state === 'ended' && isBroken(task) ? 'failed' : 'done'),
  ])
}

export function OneRun({ name, pool }: { name: string; pool: string }) {
  const path = pathOf({ name, pool })
  const { data: run, refusal, again } = useFetched<Run>((signal) => ask(path, { query: { pool }, signal }), every, [name, pool])
  const over = run?.state === 'ended'
  const tasks = useTasks(path, pool)
  const trouble = run ? broken(run) + run.flaky : 0
  const moved = tasks?.filter(wasMoved).slice(0, movedMax) ?? []
  const { data: troubled } = useFetched<Task[]>(async (signal) => {
    const page = async (query: object) => (await ask<{ tasks: Task[] }>(`${path}/tasks`, { query: { pool, details: true, limit: 100, ...query }, signal })).tasks
    const problems = trouble ? [...(await page({ which: 'failed' })), ...(await page({ which: 'flaky' }))] : []
    return [...problems, ...(await Promise.all(moved.map(({ task }) => page({ after: task - 1, limit: 1 })))).flat()]
  }, 0, [path, pool, trouble, over, moved.length])
  const missing = refusal?.code === 'not_found'
  const now = run ? (run.ended_at_ms ?? run.created_at_ms + run.age_ms) : 0
  const bars = useMemo(() => barsOf(tasks ?? [], troubled ?? [], now), [tasks, troubled, over ? 0 : now])
  const { query } = route.value
  const which = query.get('show') ?? (trouble ? 'problems' : run && stuck(run) ? 'waiting' : run?.state === 'sealed' ? 'running' : 'all')
  const to = (change: Record<string, string | undefined>) =>
    go(linkTo({ name, pool }, { show: query.get('show') ?? undefined, task: query.get('task') ?? undefined, ...change }), true)
  const selected = Number(query.get('task')) || (which === 'problems' ? (troubled?.[0]?.task ?? null) : null)
  return (
    <Page
      name={name}
      title={<><a href={link('runs')}>Runs</a> / <span>{name}</span></>}
      command={`quorate runs results ${quoted(name)}${poolFlag({ name, pool })}`}
      aside={run && (
        <>
          <span>{[`${count(run.passed)} passed`, run.skipped && `${count(run.skipped)} skipped`, run.flaky && `${count(run.flaky)} flaky`, run.cancelled && `${count(run.cancelled)} cancelled`, run.running && `${count(run.running)} running`, run.waiting + run.blocked && `${count(run.waiting + run.blocked)} waiting`].filter(Boolean).join(', ')}</span>
          {!over && <Act of={cancelling(run, again)} />}
          <Repeat run={run} />
        </>
      )}
      sentence={missing ? 'There is no such run.' : run && storyOf(run)}
    >
      {refusal && !run && (missing ? <Nothing text="Runs are forgotten some time after their end." command="quorate runs list" /> : <Refused refusal={refusal} />)}
      {run && (
        <>
          <Waits run={run} />
          <Progress run={run} />
          <div class="card">
            <div class="title chartname">
              <h2>Timeline</h2>
              <span class="note"><Legend of={{ quiet: 'done', ink: 'running', badf: 'failed', warnf: 'failed, then passed', ...(moved.length && { lost: 'worker lost' }) }} />{!over && run.expected_left_ms > 0 && ' outlined: estimate from earlier runs'}</span>
            </div>
            {bars.length ? (
              <Timeline bars={bars} begin={Math.min(run.created_at_ms, bars[0]!.from)} end={now} live={!over} ahead={{ tasks: run.waiting + run.blocked, millis: run.expected_left_ms }} selected={selected} onSelect={(task) => to({ task: String(task) })} />
            ) : (
              <p class="empty">{tasks && !over ? 'No task has started.' : ' '}</p>
            )}
          </div>
          <div class={selected ? 'columns halves' : ''}>
            <Tasks run={run} tasks={tasks ?? []} which={which} selected={selected} to={to} />
            {selected && <OneTask key={selected} run={run} number={selected} hasClient={testRun.test(name) || execRun.test(name)} />}
          </div>
        </>
      )}
    </Page>
  )
}
