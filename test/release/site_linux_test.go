package release

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/browser"
	"github.com/tlspu/keel/test/support/parts"
)

// TestSite builds the documentation site, and uses it in a browser that can reach no other host.
func TestSite(t *testing.T) {
	parts.Need(t, "mkdocs", "mdbook-mermaid")
	trackInputs(t, "docs", "tools/site", "tools/gendocs", "cmd/cli/reference")

	site := t.TempDir()
	run(t, repoRoot, "make", "docs", "SITE="+site)

	server := httptest.NewServer(http.FileServer(http.Dir(site)))
	defer server.Close()

	foreignResource := regexp.MustCompile(`src="(https?:)?//[^"]*|<link rel="(stylesheet|preconnect)" href="https?:[^"]*`)
	unrenderedBlock := regexp.MustCompile("(?m)^(<p>)? *(```|\\| |- \\w|1\\. )")
	codeOrDiagram := regexp.MustCompile(`(?s)<pre.*?</pre>|<div class="diagram">.*?</div>`)

	b := browser.Start(t)

	var pagesWithDiagrams int
	for page, html := range sitePages(t, site) {
		if resource := foreignResource.FindString(html); resource != "" {
			t.Errorf("%s loads %s", page, resource)
		}

		_, article, _ := strings.Cut(html, "<article")
		if block := unrenderedBlock.FindString(codeOrDiagram.ReplaceAllString(article, "")); block != "" {
			t.Errorf("%s shows %q as text: check the blank lines and the indentation", page, block)
		}

		if strings.Contains(html, `class="diagram"`) {
			pagesWithDiagrams++
			expectDiagrams(t, b, server.URL+page)
		}
	}

	if pagesWithDiagrams == 0 {
		t.Error("the site has no diagrams")
	}

	b.Open(t, server.URL+"/?q=lockouts")
	b.Await(t, ".md-search-result", "matching documents.*Checks, history and undo")
	b.ExpectNoLeaks(t)
}

// expectDiagrams requires Mermaid to understand each diagram of a page.
func expectDiagrams(t *testing.T, b *browser.Browser, url string) {
	t.Helper()

	const allDrawn = `!document.querySelector(".diagram:not(:has(> svg[aria-roledescription]))")`

	b.Open(t, url)
	await.Until(t, url+" shows its diagrams", func() bool { return b.Eval(t, allDrawn) == "true" })

	// Mermaid draws its errors, such as that about a label that looks like a list.
	drawn := b.Eval(t, `[...document.querySelectorAll(".diagram")].map(diagram => diagram.textContent)`)
	if problem := regexp.MustCompile(`Syntax error|Unsupported markdown`).FindString(drawn); problem != "" {
		t.Errorf("%s has a diagram that shows %q", url, problem)
	}
}

// sitePages returns the HTML of each page by the path of its URL.
func sitePages(t *testing.T, site string) map[string]string {
	t.Helper()

	pages := map[string]string{}
	err := filepath.WalkDir(site, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == "index.html" {
			pages[strings.TrimPrefix(filepath.Dir(path), site)+"/"] = read(t, path)
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return pages
}

func read(t *testing.T, path string) string {
	t.Helper()

	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return string(data)
}
