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

	"github.com/tlspu/keel/test/parts"
)

// TestSite builds the documentation site, and uses it in a browser that can reach no other host.
func TestSite(t *testing.T) {
	parts.Need(t, "mkdocs", "mdbook-mermaid", "chromium")
	trackInputs(t, "docs", "tools/site")

	site := t.TempDir()
	run(t, repoRoot, "make", "docs", "SITE="+site)

	server := httptest.NewServer(http.FileServer(http.Dir(site)))
	defer server.Close()

	foreignResource := regexp.MustCompile(`src="(https?:)?//[^"]*|<link rel="(stylesheet|preconnect)" href="https?:[^"]*`)
	unrenderedBlock := regexp.MustCompile("(?m)^(<p>)? *(```|\\| |- \\w|1\\. )")
	codeOrDiagram := regexp.MustCompile(`(?s)<pre.*?</pre>|<div class="diagram">.*?</div>`)

	var diagrams int
	for page, html := range sitePages(t, site) {
		if resource := foreignResource.FindString(html); resource != "" {
			t.Errorf("%s loads %s", page, resource)
		}

		_, article, _ := strings.Cut(html, "<article")
		if block := unrenderedBlock.FindString(codeOrDiagram.ReplaceAllString(article, "")); block != "" {
			t.Errorf("%s shows %q as text: check the blank lines and the indentation", page, block)
		}

		want := strings.Count(html, `class="diagram"`)
		if want == 0 {
			continue
		}

		diagrams += want
		drawn := browse(t, server.URL+page)
		got := len(regexp.MustCompile(`aria-roledescription="(flowchart|sequence|stateDiagram)`).FindAllString(drawn, -1))
		if got != want {
			t.Errorf("%s: Mermaid has drawn %d of %d diagrams", page, got, want)
		}

		if strings.Contains(drawn, "Unsupported markdown") {
			t.Errorf("%s: Mermaid takes a label for Markdown, such as a list", page)
		}
	}

	if diagrams == 0 {
		t.Error("the site has no diagrams")
	}

	expectMatch(t, read(t, site+"/search/search_index.json"), `concepts/rollouts/#the-watchdog`)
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

// browse returns the HTML of a page after its scripts have run.
func browse(t *testing.T, url string) string {
	t.Helper()

	args := []string{
		"--headless",
		"--disable-gpu",
		"--disable-dev-shm-usage",
		"--disable-component-update",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--user-data-dir=" + t.TempDir(),
		"--virtual-time-budget=10000",
		"--dump-dom",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}

	return run(t, ".", "chromium", append(args, url)...)
}
