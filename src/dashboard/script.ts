/** Keeps an open page current and adds copy buttons. Everything else works without it. A string survives bundlers. */
export const SCRIPT = `
const byId = (id) => document.getElementById(id)
let loadedAt = Date.now()
let isBusy = false
// The result of an action stays until the viewer leaves or reloads the page.
const search = location.search.replace(/([?&])done=/, '$1shown=')

// A row, form or command is known by what it acts on, so that the focus never passes to another one.
function identify(node) {
  if (!node.matches) return node.nodeName
  const named = (node.matches('tr, li, dd, form') && node.querySelector('a, button, time')) || node
  const name = ['href', 'aria-label', 'name', 'datetime', 'class'].map((each) => named.getAttribute(each)).find(Boolean)
  return node.nodeName + name + (named.matches('form button') ? named.textContent : '')
}

// Changes only what differs, which keeps the focus, the selection, typed text and scroll positions.
function update(node, fresh, inUse) {
  if (node.isEqualNode(fresh)) return node
  if (!node.matches) return Object.assign(node, { data: fresh.data })
  for (const name of node.getAttributeNames()) if (!fresh.hasAttribute(name)) node.removeAttribute(name)
  for (const { name, value } of fresh.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value)
  const spare = new Map(Array.from(node.childNodes, (child) => [child, identify(child)]))
  const children = [...fresh.childNodes].map((child) => {
    const name = identify(child)
    const [match] = [...spare].find(([, each]) => each === name) ?? []
    return spare.delete(match) ? update(match, child, inUse) : child
  })
  for (const child of spare.keys()) child.remove()
  let next = node.firstChild
  for (const child of children) {
    // A node that is moved loses the focus and the selection, so the others move around it.
    const followsText = next?.data && next !== inUse && next.nextSibling === child
    if (child === next || child.contains(inUse) || followsText) next = child.nextSibling
    else node.insertBefore(child, next)
  }
  return node
}

async function refresh() {
  if (isBusy || document.hidden) return
  isBusy = true
  try {
    const response = await fetch(location.origin + location.pathname + search,
      { redirect: 'error', signal: AbortSignal.timeout(10000) })
    const page = new DOMParser().parseFromString(await response.text(), 'text/html')
    // A button that moved while it is pressed would miss the click.
    for (let waits = 0; waits < 20 && document.querySelector('a:active, button:active'); waits++)
      await new Promise((resolve) => setTimeout(resolve, 100))
    const inUse = getSelection().isCollapsed ? document.activeElement : getSelection().anchorNode
    for (const id of ['store-alert', 'content', 'age']) update(byId(id), page.getElementById(id), inUse)
    loadedAt = Date.now()
    document.body.className = page.body.className
    document.title = page.title
    byId('offline').hidden = true
  } catch {
    document.body.className = 'stale'
    document.title = 'Not updating · holdfast'
    byId('offline').hidden = false
  }
  isBusy = false
}

function showAge() {
  const age = document.querySelector('[data-age]')
  if (!age) return
  const seconds = Math.max(0, Math.floor((Number(age.dataset.age) + Date.now() - loadedAt) / 1000))
  age.textContent = seconds < 120 ? seconds + 's' : Math.floor(seconds / 60) + 'm'
}

if (document.body.dataset.refresh) {
  const address = new URL(location.href)
  for (const name of ['done', 'seen']) address.searchParams.delete(name)
  if (search !== location.search) history.replaceState(null, '', address.search)
  setInterval(refresh, Number(document.body.dataset.refresh))
  document.addEventListener('visibilitychange', refresh)
}
setInterval(showAge, 1000)

// A POST has all its parameters in the address, so only this script can send a reason that was edited.
document.documentElement.classList.add('scripted')
document.addEventListener('submit', ({ target: form }) => {
  if (form.method !== 'post' || !form.elements.reason) return
  const query = new URLSearchParams(form.getAttribute('action'))
  query.set('reason', form.elements.reason.value.trim())
  form.action = '?' + query
})

if (navigator.clipboard) document.documentElement.classList.add('can-copy')
document.addEventListener('click', async ({ target }) => {
  if (!target.matches('.copy')) return
  const written = navigator.clipboard.writeText(target.previousElementSibling.textContent)
  target.textContent = await written.then(() => 'Copied', () => 'Not allowed')
  setTimeout(() => { target.textContent = 'Copy' }, 1500)
})
`
