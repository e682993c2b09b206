// SPDX-License-Identifier: Apache-2.0
// Opens every page of the documentation site in a browser. ./dev docs --test builds the site first.
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { extname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { openPage, startBrowser } from '../test/cluster.js'

const site = fileURLToPath(new URL('../../build/site', import.meta.url))
const types = { '.html': 'text/html', '.css': 'text/css', '.js': 'text/javascript', '.svg': 'image/svg+xml' }

const server = createServer(async (request, response) => {
  const path = new URL(request.url, origin).pathname.replace(/\/$/, '/index.html')
  const body = await readFile(join(site, path)).catch(() => null)
  response.writeHead(body ? 200 : 404, { 'Content-Type': types[extname(path)] ?? 'text/plain', 'Cache-Control': 'max-age=600' })
  response.end(body)
})

let origin
let browser
before(async () => {
  await new Promise((done) => server.listen(0, '127.0.0.1', done))
  origin = `http://127.0.0.1:${server.address().port}`
  browser = await startBrowser()
})
after(async () => {
  await browser?.close()
  server.close()
})

/** Opens the front page at 1,440 pixels. `page.problems` also collects requests to other hosts. */
async function openSite(options) {
  const page = await openPage(browser, 'about:blank', options)
  page.context().on('request', (request) => {
    if (new URL(request.url()).origin !== origin) page.problems.push(`${page.url()} requests ${request.url()}`)
  })
  await page.goto(origin)
  return page
}

/** Runs in the browser. Describes each part of the page that a reader cannot see in full. */
function layoutProblems() {
  const problems = []
  const describe = (element) => `<${element.localName}> "${element.textContent.trim().replace(/\s+/g, ' ').slice(0, 60)}"`
  const scrolls = (element) => element.clientWidth > 0 && element.scrollWidth > element.clientWidth + 1
  if (scrolls(document.documentElement)) problems.push('the page is wider than the window')
  const article = document.querySelector('article')
  const { right } = article.getBoundingClientRect()
  for (const element of article.querySelectorAll('table, pre, code, a, img')) {
    // The padding of inline code may reach into the margin of the page.
    const sticksOut = element.getBoundingClientRect().right > right + 8
    const scroller = element.localName === 'table' ? element.closest('.md-typeset__scrollwrap') : null
    if (sticksOut || scrolls(scroller ?? element)) problems.push(`${describe(element)} is cut off`)
    if (element.naturalWidth === 0) problems.push(`the image ${element.src} is missing`)
  }
  const prose = article.cloneNode(true)
  for (const code of prose.querySelectorAll('code')) code.remove()
  const markup = prose.textContent.match(/<!--.*|```.*|\| *---.*/)
  if (markup) problems.push(`Markdown is shown as text: ${markup[0]}`)
  return problems
}

test('every page fits into 1,440 pixels and loads nothing from another host', async () => {
  const page = await openSite()
  const paths = readdirSync(site, { recursive: true }).filter((path) => path.endsWith('.html') && !path.includes('/gen/'))
  assert.ok(paths.length > 100)
  for (const path of paths) {
    await page.goto(`${origin}/${path}`)
    page.problems.push(...(await page.evaluate(layoutProblems)).map((problem) => `${path}: ${problem}`))
  }
  assert.deepEqual(page.problems, [])
})

test('the example report of quorate bench is part of the site', async () => {
  const page = await openSite()
  await page.goto(`${origin}/docs/reports/gen/bench-example.html`)
  await page.locator('canvas').first().waitFor()
  assert.deepEqual(page.problems, [])
})

test('the site starts with the guide, and its search finds a page', async () => {
  const page = await openSite()
  assert.match(await page.locator('h1').innerText(), /Guide/)
  await page.locator('.md-search__button').click()
  await page.getByRole('combobox').fill('fencing token')
  await page.locator('a[href*="locks.html"][href*="h="]').first().waitFor()
  assert.deepEqual(page.problems, [])
})

test('the colors follow the preference of the reader', async () => {
  for (const [colorScheme, scheme] of [['light', 'default'], ['dark', 'slate']]) {
    const page = await openSite({ colorScheme })
    await page.locator(`body[data-md-color-scheme=${scheme}]`).waitFor()
  }
})
