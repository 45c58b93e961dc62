package application

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
)

func TestLocks_lastAsLongAsTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks Locks

		acquires := func(ctx context.Context, name string) bool {
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil)
			r.SetPathValue("name", name)

			w := httptest.NewRecorder()
			go func() { _ = locks.Serve(t.Context(), w, r) }()
			synctest.Wait()

			return w.Flushed
		}

		first, disconnect := context.WithCancel(t.Context())
		got := []bool{acquires(first, "shop"), acquires(t.Context(), "shop"), acquires(t.Context(), "blog")}

		disconnect()
		synctest.Wait()

		if diff := cmp.Diff([]bool{true, false, true, true}, append(got, acquires(t.Context(), "shop"))); diff != "" {
			t.Error(diff)
		}
	})
}
