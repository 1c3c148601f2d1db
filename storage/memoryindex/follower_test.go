package memoryindex

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

type voterWithoutAttachments struct {
	*fsm.Machine
	Attachments
}

func (voterWithoutAttachments) Changed() <-chan struct{}  { return nil }
func (voterWithoutAttachments) AttachmentsArrived() int64 { return math.MaxInt64 }

func TestFollower_ReadDoesNotWaitForLaterEntries(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	for i := 0; r.Machine.Size() <= entriesAtATime; i++ {
		r.Session(fmt.Sprint("agent", i), fmt.Sprint("s", i))
	}

	path := filepath.Join(t.TempDir(), "index")
	if err := os.WriteFile(path, nil, 0o600); err != nil { // otherwise a region without memories has no index
		t.Fatal(err)
	}
	voter := voterWithoutAttachments{Machine: r.Machine}
	f := NewFollower(path, Options{Log: slog.New(slog.DiscardHandler)}, voter, func() Attachments { return voter })

	x, err := f.catchUp(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()

	has, err := x.Position(t.Context())
	if err != nil || has != entriesAtATime {
		t.Errorf("the read waited for %d entries (%v), want one batch of %d", has, err, entriesAtATime)
	}
}
