package calllog

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

// While a service owns the index, a Log never falls back to writing it, even if the service does not respond.
func TestLog_WaitsForIndexOwner(t *testing.T) {
	dir := homedir.Dir(t.TempDir())
	l := &Log{Home: must(homedir.Open(string(dir)))}
	l.Home.Store.Log(&store.LogLine{ID: "abcdefgh", At: "2026-12-01T10:00:00.000Z", Command: "ls", Decision: "allow"})
	synctest.Test(t, func(t *testing.T) {
		x, release, err := OpenIndex(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.Get(t.Context(), "abcdefgh"); !errors.Is(err, ErrNoResponse) {
			t.Errorf("with a silent service, the error is %v, want %v", err, ErrNoResponse)
		}
		if _, err := x.Get(t.Context(), "abcdefgh"); !errors.Is(err, callindex.ErrNotFound) {
			t.Errorf("the Log has written the service's index: %v", err)
		}

		time.AfterFunc(askTimeout/2, func() { _ = release() })
		if c, err := l.Get(t.Context(), "abcdefgh"); err != nil || c.Command != "ls" {
			t.Errorf("after the service has stopped, the Log finds %+v (%v), want the call", c, err)
		}
	})
}

func TestOpenIndex_WaitsForRunningQuery(t *testing.T) {
	dir := homedir.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		_, finish, err := open(t.Context(), dir, durable.Shared)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := OpenIndex(t.Context(), dir); !errors.Is(err, errLocked) {
			t.Fatalf("during a query that never ends, the error is %v, want %v", err, errLocked)
		}

		time.AfterFunc(askTimeout/2, func() { _ = finish() })
		_, release, err := OpenIndex(t.Context(), dir)
		if err != nil {
			t.Fatalf("after the query: %v", err)
		}
		_ = release()
	})
}

// TestLog_IsReadableOnFullDisk asks a service whose index is behind, and then a home that no process has open.
func TestLog_IsReadableOnFullDisk(t *testing.T) {
	check.E2E(t)
	if !check.InOwnProcess(t) {
		return
	}

	dir := homedir.Dir(t.TempDir())
	log := &Log{Home: must(homedir.Open(string(dir)))}
	index, release, err := OpenIndex(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	log.Home.Store.Log(&store.LogLine{ID: "abcdefgh", At: "2026-12-01T10:00:00.000Z", Decision: "deny"})
	log.Home.Store.Close()

	makeRoom := check.LimitFileSize(t, 0)
	defer makeRoom()

	response, err := Search(t.Context(), index, log.Home, &Query{Kind: kindList})
	if err != nil || len(response.Page.Calls) != 1 {
		t.Errorf("the service lists %+v (%v), want the call", response.Page, err)
	}

	_ = release()
	if _, err := log.Get(t.Context(), "abcdefgh"); err != nil {
		t.Errorf("without a service: %v, want the call", err)
	}
}
