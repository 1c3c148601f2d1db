package datadir

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestRejection_PersistsUntilCleared(t *testing.T) {
	for name, c := range map[string]struct {
		unwritable bool
		want       string
	}{
		"with its reason":        {false, "an older copy"},
		"if no file can be made": {true, reasonUnrecorded},
	} {
		t.Run(name, func(t *testing.T) {
			d := &DataDir{Dir: t.TempDir()}
			if err := errors.Join(d.takeLock(), Rejection(d.Dir)); err != nil {
				t.Fatal(err)
			}
			if c.unwritable {
				// A directory in place of the temporary file fails the write, as a full disk does.
				if err := os.Mkdir(d.Path(FileRejected+".new"), 0o700); err != nil {
					t.Fatal(err)
				}
			}

			reason := errors.New("an older copy")
			if err := d.Reject(reason, ""); !errors.Is(err, ErrRejected) || !errors.Is(err, reason) {
				t.Errorf("Reject returned %v, want ErrRejected with the reason", err)
			}
			_ = d.Reject(errors.New("a consequence"), "a-2")
			if err := Rejection(d.Dir); !errors.Is(err, ErrRejected) || !strings.HasSuffix(err.Error(), c.want) {
				t.Errorf("the rejection is %v, want %q", err, c.want)
			}

			if err := errors.Join(ClearRejection(d.Dir), ClearRejection(d.Dir), Rejection(d.Dir), d.Unlock()); err != nil {
				t.Errorf("after it was cleared twice: %v", err)
			}
		})
	}
}

func TestRejection_WarnsIfNotRecorded(t *testing.T) {
	d := &DataDir{Dir: t.TempDir() + "/unmounted"}
	err := d.Reject(errors.New("an older copy"), "")
	if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "Do not start this node again") {
		t.Errorf("got %v, want ErrRejected and a warning", err)
	}
}

func TestRejection_NamesClaimant(t *testing.T) {
	for _, claimant := range []string{"", "12D3KooW"} {
		d := &DataDir{Dir: t.TempDir()}
		_ = d.Reject(errors.New("an older copy\nof a disk"), claimant)

		got, ok := errors.AsType[*RejectionError](Rejection(d.Dir))
		if !ok || got.Claimant != claimant || !strings.HasSuffix(got.Error(), "): an older copy\nof a disk") {
			t.Errorf("the rejection is %#v, want the claimant %q and the whole reason", got, claimant)
		}
	}
}
