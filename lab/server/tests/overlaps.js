// Finds text that overlaps other text or is cut off.

/** Describes each such place on the page. */
export function findOverlaps(page) {
  return page.evaluate(inspect);
}

/** Runs in the browser, so it uses nothing outside itself. */
function inspect() {
  const problems = new Set();
  const boxes = [];
  const actions = document.querySelector(".actions");
  const bars = actions && getComputedStyle(actions).position === "fixed" ? ".transport, .actions" : ".transport";
  const walker = document.createTreeWalker(document.querySelector(".lab"), NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const { currentNode: node } = walker;
    const [text, owner] = [node.data.trim().slice(0, 40), node.parentElement];
    if (!text || owner.closest("title, option, .visually-hidden, .spacer, [hidden]")) continue;
    if (getComputedStyle(owner).clipPath !== "none") continue;
    const range = new Range();
    range.selectNode(node);
    const frame = owner.closest(`.card:not(.guided), .top, ${bars}, main`).getBoundingClientRect();
    const scroller = owner.closest(".scrolls")?.getBoundingClientRect();
    // The bars at the bottom, and the first column of the logs, cover what scrolls below them.
    const layer = owner.closest(bars) ? "bar" : owner.closest(".logs th:first-child") ? "names" : "page";
    for (const { left, right, top, bottom, height } of range.getClientRects()) {
      const box = { text, node, layer, left, right, top: top + height / 5, bottom: bottom - height / 5 };
      const isOutside = (outer) =>
        left < outer.left - 1 || right > outer.right + 1 || box.top < outer.top || box.bottom > outer.bottom;
      if (scroller && owner.closest(".matrix") && isOutside(scroller)) problems.add(`table too wide at "${text}"`);
      if (scroller && isOutside(scroller)) continue;
      if (isOutside(frame)) problems.add(`cut off: "${text}"`);
      if (owner.matches(".node text") && text.endsWith("…")) problems.add(`too long for the stage: "${text}"`);
      boxes.push(box);
    }
  }
  for (const disc of document.querySelectorAll(".node .body")) {
    const { left, right, top, bottom } = disc.getBoundingClientRect();
    const [node, inset] = [disc.parentElement.querySelector(".name").firstChild, (right - left) / 7];
    const edges = { left: left + inset, right: right - inset, top: top + inset, bottom: bottom - inset };
    boxes.push({ text: `the disc of ${node.data}`, node, layer: "page", ...edges });
  }
  boxes.forEach((a, index) => {
    for (const b of boxes.slice(index + 1)) {
      const across = Math.min(a.right, b.right) - Math.max(a.left, b.left);
      const down = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
      if (a.node !== b.node && a.layer === b.layer && across > 1 && down > 1) {
        problems.add(`"${a.text}" overlaps "${b.text}"`);
      }
    }
  });
  if (document.documentElement.scrollWidth > innerWidth) problems.add("the page scrolls sideways");
  return [...problems];
}
