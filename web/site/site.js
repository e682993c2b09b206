// SPDX-License-Identifier: Apache-2.0
// Makes a table that is wider than the page compact, and breaks its words if that is not enough.
// CSS alone would also break the words of tables that fit.
function fitTables() {
  for (const table of document.querySelectorAll('article table')) {
    delete table.dataset.fit
    for (const fit of ['compact', 'break']) {
      const isTooWide = table.getBoundingClientRect().right > table.closest('article').getBoundingClientRect().right + 1
      if (isTooWide || table.scrollWidth > table.clientWidth + 1) table.dataset.fit = fit
    }
  }
}

addEventListener('load', fitTables)
addEventListener('resize', fitTables)
