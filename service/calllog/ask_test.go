package calllog

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/userdir"
	"github.com/bizra/bizra/storage/activity"
)

// While a service owns the index, a Log never falls back to writing it, even if the service does not answer.
func TestALogWaitsForTheOwnerOfTheIndex(t *testing.T) {
	dir := userdir.Dir(t.TempDir())
	l := &Log{Governor: must(govern.Open(string(dir)))}
	line := `{"id":"abcdefgh","at":"2026-12-01T10:00:00.000Z","command":"ls","decision":"allow"}` + "\n"
	if err := os.WriteFile(dir.Path(govern.FileLog), []byte(line), userdir.FileMode); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		x, release, err := Own(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.Get(t.Context(), "abcdefgh"); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("with a silent service, the error is %v, want %v", err, ErrNoAnswer)
		}
		if _, err := x.Get(t.Context(), "abcdefgh"); !errors.Is(err, activity.ErrNotFound) {
			t.Errorf("the Log has written the service's index: %v", err)
		}

		time.AfterFunc(askTimeout/2, func() { _ = release() })
		if c, err := l.Get(t.Context(), "abcdefgh"); err != nil || c.Command != "ls" {
			t.Errorf("after the service has stopped, the Log finds %+v (%v), want the call", c, err)
		}
	})
}

func TestTheServiceWaitsForAQuery(t *testing.T) {
	dir := userdir.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		_, finish, err := open(t.Context(), dir, shared)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := Own(t.Context(), dir); !errors.Is(err, errLocked) {
			t.Fatalf("during a query that never ends, the error is %v, want %v", err, errLocked)
		}

		time.AfterFunc(askTimeout/2, func() { _ = finish() })
		_, release, err := Own(t.Context(), dir)
		if err != nil {
			t.Fatalf("after the query: %v", err)
		}
		_ = release()
	})
}
