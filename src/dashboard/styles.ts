/** The stylesheet. A string survives bundlers. Each tone class sets `--tone`, which badges, bars and notices use. */
export const STYLES = `
:root { color-scheme: light dark; --page: #f6f7f9; --card: #fff; --line: #e0e4ea; --text: #1a2230; --muted: #5b6676;
  --good: #17753f; --bad: #c4262e; --warn: #935a00; --busy: #1f5fd0; --mono: ui-monospace, Menlo, Consolas, monospace }
@media (prefers-color-scheme: dark) {
  :root { --page: #0f131a; --card: #171d27; --line: #2b3442; --text: #e5e9f0; --muted: #9aa6b7;
    --good: #55c586; --bad: #ff8080; --warn: #e9b44c; --busy: #7cb0ff }
}
.good { --tone: var(--good) }
.bad { --tone: var(--bad) }
.warn { --tone: var(--warn) }
.busy { --tone: var(--busy) }
.idle, .stale #content :is(.good, .busy) { --tone: var(--muted) }
.stale :is(.verdict, nav b) { display: none }
.stale :is(.flush, .heading, li) .badge::before, .stale .empty h2::before { content: 'Was: ' }

* { box-sizing: border-box }
body { margin: 0; background: var(--page); color: var(--text); font: 0.875rem/1.5 system-ui, sans-serif;
  font-variant-numeric: tabular-nums; overflow-wrap: anywhere }
h1 { margin: 0; font-size: 1.5rem; letter-spacing: -0.01em }
h2 { margin: 0 0 10px; font-size: 0.95rem }
p { margin: 0 }
a { color: var(--busy); text-decoration: none }
a:hover, p a { text-decoration: underline }
:focus-visible { outline: 2px solid var(--busy); outline-offset: 2px }
code, pre { font: 0.8rem/1.5 var(--mono) }
pre { margin: 10px 0 0; padding: 10px 12px; border-radius: 6px; background: var(--page); white-space: pre-wrap }
small { display: block; font-size: 0.8rem; font-weight: 400 }
small, dt, .muted { color: var(--muted) }
time { white-space: nowrap }
.stack td time { white-space: normal }
.skip:not(:focus) { position: absolute; top: -100px }

header { background: var(--card); border-bottom: 1px solid var(--line) }
header > div, main { max-width: 1180px; margin: auto; padding: 0 24px }
header > div, header nav, .brand { display: flex; align-items: center; gap: 0 22px; white-space: nowrap }
.brand { gap: 8px; font-size: 1rem }
header nav a { padding: 15px 0 13px; border-bottom: 2px solid transparent; color: var(--muted); font-weight: 600 }
header nav a[aria-current=page] { border-color: var(--busy); color: var(--text) }
.deployment { flex: 1; overflow: hidden; text-align: right; text-overflow: ellipsis }
main { padding-bottom: 24px }
#content, .stack { display: grid; grid-template-columns: minmax(0, 1fr); gap: 16px; align-content: start }
#content, #offline, #store-alert > * { margin-top: 22px }
.columns { display: grid; grid-template-columns: minmax(0, 2fr) minmax(0, 1fr); gap: 16px }
.row { display: flex; flex-wrap: wrap; align-items: center; gap: 8px }
.heading { gap: 4px 14px }
.heading .badge { white-space: normal }
.replicas { margin-left: auto }
.spread { justify-content: space-between }
.card { padding: 16px; border: 1px solid var(--line); border-radius: 10px; background: var(--card) }
.card.flush { padding: 0 16px }
.empty { padding: 56px 16px; text-align: center; text-wrap: balance }
.notice, .badge { background: color-mix(in srgb, var(--tone) 9%, var(--card)) }
.notice { padding: 12px 16px; border: 1px solid color-mix(in srgb, var(--tone) 40%, var(--card)); border-radius: 10px }
.notice > strong { display: block; color: var(--tone) }
.notice p + p { margin-top: 4px }
[autofocus] { border-radius: 10px }
.notice form { margin-top: 10px }
.badge { padding: 3px 9px; border-radius: 99px; font-size: 0.78rem; white-space: nowrap }
.badge, .verdict { color: var(--tone); font-weight: 600 }

input, select, button, .button { max-width: 100%; height: 34px; padding: 5px 12px; border: 1px solid var(--line);
  border-radius: 7px; background: var(--card); color: inherit; font: inherit; white-space: nowrap }
button, .primary { cursor: pointer; font-weight: 600 }
button:hover, .button:hover { border-color: var(--muted); text-decoration: none }
.primary, .button[aria-current=true] { border-color: var(--text); background: var(--text); color: var(--card) }
.command { display: flex; align-items: start; gap: 8px; padding: 6px 8px; border-radius: 6px; background: var(--page) }
.command code { flex: 1; align-self: center; white-space: pre-wrap; user-select: all }
.small, .copy { height: 24px; padding: 0 8px; font-size: 0.75rem }
.copy, .scripted .unscripted, :root:not(.scripted) [method=post] input { display: none }
[method=post] input { flex: 0 1 28em }
.can-copy .copy { display: block }
dl, dd, ul { margin: 0; padding: 0; list-style: none }
dd + dt, li + li, dl + small, ul + small { margin-top: 10px }
dt { font-size: 0.8rem }

table { width: 100%; border-collapse: collapse }
th { position: sticky; top: 0; background: var(--card); color: var(--muted); font-size: 0.78rem; white-space: nowrap }
th, td { padding: 10px 16px 10px 0; text-align: left; vertical-align: top }
td { min-width: 6.5em }
td ul { margin-top: 6px }
td li.row { flex-wrap: nowrap }
td li time { min-width: 10.5em }
td li form { flex: none }
tbody tr { border-top: 1px solid var(--line) }
:is(th, td):last-child { padding-right: 0 }
.jobs td:first-child { width: 42% }
.cause { display: -webkit-box; -webkit-box-orient: vertical; -webkit-line-clamp: 2; overflow: hidden }
.key { font-weight: 600 }
.scroll { max-height: 30rem; overflow: auto }
svg { display: block }
rect { fill: var(--tone) }
rect.good { opacity: 0.6 }
.progress { margin-top: 4px }
td .progress { min-width: 9em; max-width: 20em }
.progress .track { fill: var(--line) }
.progress .skipped { opacity: 0.45 }
.progress line { stroke: var(--card); stroke-width: 8; stroke-dasharray: 0 6 4 0 }
.chart { width: 100%; height: 130px; border-top: 1px dashed var(--line); border-bottom: 1px solid var(--line) }

@media (max-width: 800px) {
  header > div, main { padding-inline: 12px }
  header > div { flex-wrap: wrap; justify-content: space-between; column-gap: 12px }
  .deployment { order: 1; flex-basis: 100%; padding-block: 6px; text-align: left }
  .deployment:empty, thead, td:empty { display: none }
  .columns { grid-template-columns: minmax(0, 1fr) }
  .stack { display: contents }
  [aria-label=Runs] { order: 1 }
  .row:has(> form), form.row, nav.row { width: 100% }
  input, select, button, .button, .small, .copy { height: 44px }
  .button { line-height: 32px }
  nav.row > .button { flex: auto; padding-inline: 4px; font-size: 0.78rem; text-align: center }
  input { flex: 1; width: 6em; font-size: 1rem }
  tbody tr { display: grid; grid-template-columns: 1fr 1fr; gap: 8px 12px; padding: 12px 0 }
  tbody tr:first-child { border: 0 }
  td { padding: 0 }
  td:first-child, .jobs td:first-child { grid-column: 1 / -1; width: auto }
  td + td::before { content: attr(data-label); display: block; color: var(--muted); font-size: 0.72rem }
}
`
