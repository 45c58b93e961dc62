package ui

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func serve(t *testing.T, method, target string, tables ...Table) *httptest.ResponseRecorder {
	t.Helper()
	p, err := newPoller(t.Context(), func(context.Context) ([]Table, error) { return tables, nil }, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	protect("TOKEN", newHandler("fleet", p)).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, target, nil))
	return w
}

func TestAccess(t *testing.T) {
	for request, want := range map[string]int{
		"GET http://127.0.0.1:1/TOKEN/":               http.StatusOK,
		"GET http://localhost:2/TOKEN/static/page.js": http.StatusOK,
		"GET http://[::1]:3/TOKEN":                    http.StatusFound,
		"GET http://127.0.0.1/":                       http.StatusForbidden,
		"GET http://127.0.0.1/TOKE/":                  http.StatusForbidden,
		"GET http://127.0.0.1/TOKENS/":                http.StatusForbidden,
		"GET http://127.0.0.1/static/page.js":         http.StatusForbidden,
		"GET http://rebound.example/TOKEN/":           http.StatusForbidden,
		"GET http://127.0.0.1.example/TOKEN/":         http.StatusForbidden,
		"POST http://127.0.0.1/TOKEN/":                http.StatusMethodNotAllowed,
	} {
		method, target, _ := strings.Cut(request, " ")
		if w := serve(t, method, target); w.Code != want || w.Header().Get("Content-Security-Policy") == "" || w.Header().Get("Referrer-Policy") == "" {
			t.Errorf("%s: got %d with %v, want %d", request, w.Code, w.Header(), want)
		}
	}
}

func TestValuesAreEscaped(t *testing.T) {
	const evil = `"'><evil>`
	row := Row{Cells: []Cell{{Text: evil}, {Text: evil, State: Failed}, {Text: evil, Bar: &Bar{}}, {Text: evil, State: OK}}}
	table := Table{Title: evil, Columns: []string{evil, evil, evil, evil}, GridFrom: 3, Rows: []Row{row}}
	page := serve(t, http.MethodGet, "http://localhost/TOKEN/?q="+url.QueryEscape(evil), table).Body.String()
	if strings.Contains(page, "<evil") || !strings.Contains(page, "<progress") || !strings.HasSuffix(page, "</html>\n") {
		t.Error(page)
	}
}

func TestSection(t *testing.T) {
	table := Table{Title: "Nodes", Columns: []string{"Name", "sshd"}, GridFrom: 1}
	for i := range 5000 {
		table.Rows = append(table.Rows, Row{Cells: []Cell{{Text: fmt.Sprint("n", i)}, {}}, Keywords: fmt.Sprint("zone=", i%2)})
	}
	table.Rows[7].Cells[1] = Cell{State: OK}
	table.Rows[4000].Cells[1] = Cell{State: Pending}
	table.Rows[4999].Cells[1] = Cell{State: Failed, Text: "Disk full"}
	for query, want := range map[string]string{
		"":                          "n4999 50/5000 ?nodes=2#nodes",
		"nodes=-3":                  "n4999 50/5000 ?nodes=2#nodes",
		"nodes=9223372036854775807": "n4949 50/5000 ",
		"problems=on":               "n4999 2/2 ",
		"q=sshd":                    "n4999 3/3 ",
		"q=FULL+disk":               "n4999 1/1 ",
		"q=zone%3D0":                "n4000 50/2500 ?nodes=2&q=zone%3D0#nodes",
		"q=zone%3D0+disk":           " 0/0 ",
	} {
		values, _ := url.ParseQuery(query)
		s, first := newSection(table, values), ""
		if len(s.Rows) > 0 {
			first = s.Rows[0].Cells[0].Text
		}
		if got := fmt.Sprintf("%s %d/%d %s", first, len(s.Rows), s.Matched, s.Next); got != want || s.Failed != 1 {
			t.Errorf("%q: got %q with %d failed, want %q", query, got, s.Failed, want)
		}
	}
}

func TestStaleness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var server atomic.Value
		p, _ := newPoller(t.Context(), func(ctx context.Context) ([]Table, error) {
			switch server.Load() {
			case "refuses":
				return nil, errors.New("connection refused")
			case "hangs":
				<-ctx.Done()
			}
			return []Table{{}}, ctx.Err()
		}, time.Now)
		go func() { _ = p.run(t.Context()) }()
		for _, step := range []struct {
			server  string
			seconds int
		}{{"works", 30}, {"refuses", 3}, {"works", 3}, {"hangs", 20}, {"works", 60}} {
			server.Store(step.server)
			for range step.seconds {
				p.get()
				<-time.After(time.Second)
			}
			if s, stale := p.get(); stale != (step.server != "works") || len(s.tables) != 1 {
				t.Errorf("the server %s: stale = %t, %+v", step.server, stale, s)
			}
		}
	})
}
