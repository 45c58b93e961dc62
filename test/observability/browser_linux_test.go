package observability

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/tlspu/keel/test/kubetest"
)

// browser drives headless Chromium through https://www.w3.org/TR/webdriver2/.
type browser struct{ session string }

func (f *fleet) startBrowser(t *testing.T) *browser {
	b := &browser{"http://127.0.0.1:" + f.start(t, "chromedriver --port=0").await(t, `successfully on port (\d+)`) + "/session"}
	args := []string{"--headless", "--disable-gpu", "--disable-component-update", "--disable-dev-shm-usage", "--window-size=1280,1000", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	var created struct{ SessionID string }
	b.call(t, "", object{"capabilities": object{"alwaysMatch": object{"goog:chromeOptions": object{"args": args}}}}, &created)
	b.session += "/" + created.SessionID
	return b
}

// call sends a POST, or a GET if body is nil.
func (b *browser) call(t *testing.T, path string, body object, into any) {
	t.Helper()
	method, data := http.MethodGet, []byte(nil)
	if body != nil {
		method = http.MethodPost
		data, _ = json.Marshal(body)
	}
	request(t, method, b.session+path, bytes.NewReader(data), &struct{ Value any }{into})
}

func (b *browser) open(t *testing.T, url string) { b.call(t, "/url", object{"url": url}, nil) }

func (b *browser) eval(t *testing.T, expression string, args ...string) (result string) {
	t.Helper()
	b.call(t, "/execute/sync", object{"script": "return String(" + expression + ")", "args": append([]string{}, args...)}, &result)
	return result
}

func (b *browser) typeInto(t *testing.T, selector, keys string) {
	t.Helper()
	var element map[string]string
	b.call(t, "/element", object{"using": "css selector", "value": selector}, &element)
	for _, id := range element {
		b.call(t, "/element/"+id+"/value", object{"text": keys}, nil)
	}
}

// await waits until the visible text of an element, with single spaces, matches a pattern.
func (b *browser) await(t *testing.T, selector, pattern string) {
	t.Helper()
	var text string
	defer func() {
		if t.Failed() {
			t.Logf("%s shows: %s", selector, text)
		}
	}()
	kubetest.Await(t, selector+" matches "+pattern, func() bool {
		text = b.eval(t, `document.querySelector(arguments[0])?.innerText.replace(/\s+/g, " ").trim()`, selector)
		return regexp.MustCompile(pattern).MatchString(text)
	})
}

// screenshot saves a picture, which go test keeps with -artifacts.
func (b *browser) screenshot(t *testing.T, name string) {
	t.Helper()
	var png []byte
	b.call(t, "/screenshot", nil, &png)
	if err := os.WriteFile(filepath.Join(t.ArtifactDir(), name+".png"), png, 0o644); err != nil {
		t.Fatal(err)
	}
}
