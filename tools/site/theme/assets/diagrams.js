// Draws the Mermaid diagrams of a page. The library is large, so only pages with a diagram load it.
if (document.querySelector(".diagram")) {
  const library = document.createElement("script");
  library.src = new URL("mermaid.min.js", document.currentScript.src);

  library.onload = () => {
    mermaid.initialize({ startOnLoad: false, theme: "neutral" });
    mermaid.run({ querySelector: ".diagram" });
  };

  document.head.append(library);
}
