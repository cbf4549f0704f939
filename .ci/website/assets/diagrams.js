// Draws the page's diagrams with the site's own copy of Mermaid, in the themes that GitHub uses.
// It is not a module, because browsers load none from file: URLs.
(() => {
  const diagrams = [...document.querySelectorAll(".diagram")].map((element) => ({ element, source: element.textContent }));
  if (!diagrams.length) return;

  // A diagram that would shrink below this scale scrolls sideways instead, so that its text stays legible.
  const MIN_SCALE = 0.6;
  let drawnTheme;
  let count = 0;

  async function draw() {
    const theme = document.body.dataset.mdColorScheme === "slate" ? "dark" : "default";
    if (theme === drawnTheme) return;
    drawnTheme = theme;
    mermaid.initialize({ startOnLoad: false, suppressErrorRendering: true, theme });
    for (const { element, source } of diagrams) {
      try {
        element.innerHTML = (await mermaid.render(`diagram-${count++}`, source)).svg;
        const svg = element.querySelector("svg");
        svg.style.minWidth = `${svg.viewBox.baseVal.width * MIN_SCALE}px`;
        element.dataset.drawn = theme;
      } catch (error) {
        // The diagram's source stays on the page.
        element.dataset.drawn = "failed";
        console.error(error);
      }
    }
  }

  const script = document.createElement("script");
  script.src = new URL("mermaid.js", document.currentScript.src);
  script.onload = () => {
    let drawing = draw();
    new MutationObserver(() => (drawing = drawing.then(draw))).observe(document.body, { attributeFilter: ["data-md-color-scheme"] });
  };
  document.head.append(script);
})();
