package database

import "testing"

func TestNodeBB_quotesNothingOfAnInvalidFile(t *testing.T) {
	if _, got := nodeBB(`{"redis": {"password": hunter2}}`); got != "is not valid JSON" {
		t.Errorf("got %q", got)
	}
}
