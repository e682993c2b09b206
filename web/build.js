// SPDX-License-Identifier: Apache-2.0
// Builds web/dist, which is committed and compiled into the server. Two builds of the same sources
// give the same bytes; `./dev test --all` compares them.
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import * as esbuild from 'esbuild'

const root = dirname(fileURLToPath(import.meta.url))
const dist = join(root, 'dist')
const watch = process.argv.includes('--watch')

const options = {
  absWorkingDir: root,
  entryPoints: ['src/main.tsx', 'src/icon.svg'],
  bundle: true,
  splitting: true,
  format: 'esm',
  target: 'es2022',
  minify: true,
  metafile: true,
  write: false,
  outdir: 'dist',
  entryNames: '[name]-[hash]',
  chunkNames: '[name]-[hash]',
  assetNames: '[name]-[hash]',
  publicPath: '/ui/assets',
  loader: { '.woff2': 'file', '.svg': 'copy' },
  legalComments: 'none',
  logLevel: 'warning',
}

const url = (name) => `/ui/assets/${name}`

// What the page needs at once: the script with all that it imports without import(), and the fonts.
function neededAtOnce(metafile) {
  const outputs = Object.entries(metafile.outputs)
  const [entry] = outputs.find(([, output]) => output.entryPoint === 'src/main.tsx')
  const scripts = new Set([entry])
  for (const script of scripts) {
    for (const { path, kind } of metafile.outputs[script].imports) {
      if (kind === 'import-statement') scripts.add(path)
    }
  }
  return {
    entry: basename(entry),
    scripts: [...scripts].slice(1).map((path) => basename(path)),
    style: basename(metafile.outputs[entry].cssBundle),
    icon: outputs.map(([path]) => basename(path)).find((name) => name.endsWith('.svg')),
    fonts: outputs.map(([path]) => basename(path)).filter((name) => name.endsWith('.woff2')),
  }
}

function page(metafile) {
  const needed = neededAtOnce(metafile)
  const lines = [
    `<link rel="icon" href="${url(needed.icon)}">`,
    ...needed.fonts.map(
      (name) => `<link rel="preload" as="font" type="font/woff2" crossorigin href="${url(name)}">`,
    ),
    ...needed.scripts.map((name) => `<link rel="modulepreload" href="${url(name)}">`),
    `<link rel="stylesheet" href="${url(needed.style)}">`,
    `<script type="module" src="${url(needed.entry)}"></script>`,
  ]
  return readFileSync(join(root, 'src/index.html'), 'utf8').replace('<!-- assets -->', lines.join('\n'))
}

// The licences of everything that is part of the page.
function licences(metafile) {
  const packages = new Set()
  for (const input of Object.keys(metafile.inputs)) {
    const match = /node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(input)
    if (match) packages.add(match[1])
  }
  return [...packages].sort().map((name) => {
    const folder = join(root, 'node_modules', name)
    const { version, license } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
    const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry))
    const text = file ? readFileSync(join(folder, file), 'utf8').trim() : ''
    return `${name} ${version} (${license})\n\n${text}\n`
  }).join(`\n${'-'.repeat(80)}\n\n`)
}

function write(result) {
  const files = new Map(result.outputFiles.map((file) => [basename(file.path), file.contents]))
  files.set('index.html', page(result.metafile))
  files.set('licences.txt', licences(result.metafile))
  const names = [...files.keys()].sort()
  files.set('assets.inc', names.map((name, i) => `ASSET(${i}, "${name}")\n`).join(''))
  if (!existsSync(dist)) mkdirSync(dist)
  for (const name of readdirSync(dist)) {
    if (!files.has(name)) rmSync(join(dist, name))
  }
  for (const [name, contents] of files) writeFileSync(join(dist, name), contents)
}

// The page of `quorate bench --report` is one file, which quorate-bench fills with its results.
async function writeReport() {
  const { outputFiles, metafile } = await esbuild.build({ ...options, entryPoints: ['report/main.tsx'], splitting: false, format: 'iife' })
  const output = (extension) => outputFiles.find((file) => file.path.endsWith(extension)).text.trim()
  const parts = { style: output('.css'), script: output('.js'), licences: licences(metafile) }
  const template = readFileSync(join(root, 'report/index.html'), 'utf8')
  writeFileSync(join(root, '../bench/measure/gen/report.html'), template.replace(/<!-- (style|script|licences) -->/g, (_, name) => parts[name]))
}

if (watch) {
  const plugin = {
    name: 'write',
    setup: (build) => build.onEnd((result) => {
      if (result.errors.length === 0) write(result)
    }),
  }
  await (await esbuild.context({ ...options, plugins: [plugin] })).watch()
} else {
  write(await esbuild.build(options))
  await writeReport()
}
