// SPDX-License-Identifier: Apache-2.0
// The dialog of each action shows an equivalent command. These tests run that command in a shell
// instead of confirming the dialog, and check that the page shows its effect.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { openPage, startBrowser, startCluster } from './cluster.js'

const root = 'a-root-token-of-more-than-32-characters'

let cluster
let browser
let node
let page

before(async () => {
  cluster = await startCluster({ token: root })
  browser = await startBrowser()
  node = cluster.nodes[0]
  page = await openPage(browser, node.url)
  await page.getByLabel('Token').last().fill(root)
  await page.getByRole('button', { name: 'Log in' }).click()
  await page.locator('.nodes').waitFor()
})
after(async () => {
  await browser?.close()
  await cluster?.stop()
  assert.deepEqual(page.problems, [])
})

/** Fills in the dialog of an action, and returns its command without confirming it. */
async function commandOf(name, fields = {}) {
  await page.locator('main').getByRole('button', { name, exact: true }).first().click()
  const dialog = page.getByRole('dialog')
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value)
  const line = await dialog.locator('.command').innerText()
  await page.keyboard.press('Escape')
  await dialog.waitFor({ state: 'detached' })
  return line
}

/** Runs the command of an action in a shell, and waits until the page shows `effect`. */
async function type(name, effect, { fields, input } = {}) {
  cluster.shell(await commandOf(name, fields), input)
  await page.getByText(effect, { exact: typeof effect === 'string' }).first().waitFor()
}

const open = (view) => page.goto(node.url + view)
const send = (path, json) => node.ask(path, { json })

test('the commands that the console shows for keys work in a shell', async () => {
  await open('/ui/keys')
  cluster.shell(await commandOf('Put a key…', { Key: "it's/a b", Value: '{"n": 1}' }))
  await open(`/ui/keys?prefix=it&key=${encodeURIComponent("it's/a b")}`)
  await page.getByText('never', { exact: true }).first().waitFor()
  await type('Expiry…', /^in (29|30) min/, { fields: { 'Expires after': '30m' } })
  await type('Expiry…', 'never')
  await type('Delete…', 'There is no such key any more.')
  await send('/v1/kv:put_many', { items: [{ key: 'tmp/1', value: 'x' }, { key: 'tmp/2', value: 'x' }] })
  await open('/ui/keys?prefix=tmp/')
  cluster.shell(await commandOf('Delete all…'))
  await open('/ui/keys?prefix=tmp/')
  await page.getByText('No key starts with').waitFor()
})

test('the commands that the console shows for locks work in a shell', async () => {
  await send('/v1/locks/accounts/7/acquire', { owner: 'report 3', lease: '5m' })
  await open('/ui/locks/accounts/7')
  await type('Break…', 'Nobody holds this lock.')
})

test('the commands that the console shows for queues work in a shell', async () => {
  await node.ask('/v1/queues/mails', { method: 'PUT', json: { deliveries_max: 1 } })
  await send('/v1/queues/mails/produce', { messages: [{ body: 'one' }, { body: 'two' }] })
  const fail = async () => {
    const { messages } = await send('/v1/queues/mails/consume', { limit: 1 })
    await send('/v1/queues/mails/nack', { receipts: messages.map(({ receipt }) => receipt) })
  }
  await fail()
  await open('/ui/queues/mails?show=dead')
  await type('Redrive…', 'No message is dead.')
  await fail()
  await page.getByRole('cell', { name: /^(one|two)$/ }).waitFor()
  await type('Purge dead messages…', 'No message is dead.')
  await type('Pause…', 'Resume…')
  await type('Resume…', 'Pause…')
  await open('/ui/queues/mails?show=active')
  await type('Purge…', 'There are no messages.')
  await type('Send a message…', "it's late", { fields: { Body: "it's late", Delay: '1h' } })
})

test('the commands that the console shows for runs work in a shell', async () => {
  await send('/v1/runs/nightly/tasks', { last: true, tasks: [{ name: 'parser', payload: '{"command":"true"}' }] })
  await open('/ui/runs/nightly')
  await type('Cancel…', /^The run was cancelled after/)
  await open('/ui/runs/nightly?task=1')
  assert.match(cluster.shell(await commandOf('Retry…')), /^nightly-retry-\d+\n$/)
})

test('the commands that the console shows for streams work in a shell', async () => {
  const worker = '/v1/stream-workers/host-1'
  await send('/v1/jobs/clicks/submit', { script: 'SELECT 1;' })
  const { jobs } = await send(`${worker}/take`, { lease: '5m' })
  await send(`${worker}/complete`, { job: 'clicks', token: jobs[0].token, number: 1, state: 'x' })
  await open('/ui/streams/clicks')
  await page.getByText('1 so far').waitFor()
  cluster.shell(await commandOf('Savepoint…'))
  await page.locator('.facts div', { hasText: 'Savepoints' }).getByText(/^\d+$/).waitFor()
  await type('Scale…', 'The job waits for a worker.', { fields: { Threads: '3' } })
  await type('Cancel…', /^The job was cancelled/)
  await type('Remove…', 'There is no such job.')
})

test('the commands that the console shows for nodes and groups work in a shell', async () => {
  await open('/ui/nodes')
  await type('Add a node…', '127.0.0.1:1', { fields: { 'Address between nodes': '127.0.0.1:1' } })
  cluster.shell(await commandOf('Rebalance…'))
  await open('/ui/nodes/4')
  await type('Remove node 4…', 'There is no node 4.')
  await open('/ui/groups')
  cluster.shell(await commandOf('Move leader…'))
})

test('the commands that the console shows for users and tokens work in a shell', async () => {
  await open('/ui/access')
  const row = (name) => page.locator('main tr', { hasText: name })
  cluster.shell(await commandOf('Add a user…', { Name: 'ada' }), 'a long password\n')
  await open('/ui/access')
  await row('ada').waitFor()
  assert.match(cluster.shell(await commandOf('Create a token…', { Name: 'ci', 'Expires after': '1d' })), /qt_/)
  await open('/ui/access')
  await row('ci').waitFor()
})

test('the command in the footer prints the data of its view', async () => {
  // Delay Preact's effects, as a busy machine does. The command must still appear with its view.
  await page.addInitScript(() => {
    const original = setTimeout
    window.setTimeout = (callback, millis = 250) => original(callback, millis)
  })
  await send('/v1/queues/jobs/produce', { messages: [{ body: 'one' }] })
  const views = {
    '/ui/redis': 'keyspace_hits', '/ui/keys': '', '/ui/locks': '', '/ui/queues': 'jobs', '/ui/queues/jobs': '1 waiting', '/ui/cache': '', '/ui/runs': 'nightly',
    '/ui/runs/nightly': 'parser', '/ui/streams': '', '/ui/nodes': '3 nodes', '/ui/groups': '', '/ui/events': 'Node 1 started', '/ui/access': '',
  }
  for (const [view, expected] of Object.entries(views)) {
    await open(view)
    await page.locator('.sentence').waitFor()
    const line = (await page.locator('.bar code').innerText()).replace(/^\$ /, '')
    const output = cluster.shell(line)
    assert.ok(output.includes(expected), `${line}\n${output}`)
  }
})
