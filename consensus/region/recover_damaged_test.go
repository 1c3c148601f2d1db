package region

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// flipBitIn flips a bit of a string in the only file that matches a pattern below raft/.
func flipBitIn(t *testing.T, dataDir, pattern, text string) {
	t.Helper()
	path := check.Must(filepath.Glob(filepath.Join(dataDir, raftName, pattern)))[0]
	content := check.Must(os.ReadFile(path))
	if !bytes.Contains(content, []byte(text)) {
		t.Fatalf("%s does not contain %q", path, text)
	}

	flipped := []byte(text)
	flipped[0] ^= 1
	check.NoError(t, os.WriteFile(path, bytes.ReplaceAll(content, []byte(text), flipped), fileMode))
}

// The log of [newSurvivorDataDir] has the proofs 2 to 6, and its state has those up to 4.
func TestRecovery_SalvagesDamagedLog(t *testing.T) {
	all := []string{"proof 2", "proof 3", "proof 4", "proof 5", "proof 6"}
	for name, c := range map[string]struct {
		pattern, text string
		want          []string
		unread        uint64
	}{
		"an applied entry":   {"wal/*.wal", "proof 3", all, 0},
		"an unapplied entry": {"wal/*.wal", "proof 5", all[:3], 2},
		"the last entry":     {"wal/*.wal", "proof 6", all[:4], 1},
		"the term":           {votesName, currentTermKey, all, 0},
		"the metadata":       {"wal/wal-meta.db", "{\"NextSegmentID", all[:3], 2},
	} {
		t.Run(name, func(t *testing.T) {
			dataDir := newSurvivorDataDir(t)
			flipBitIn(t, dataDir, c.pattern, c.text)
			if err := checkStoppedVoter(t, dataDir); !IsDamaged(err) {
				t.Errorf("CheckDataDir() = %v, want the damage", err)
			}

			r := check.Must(openRecovery(&disk{}, dataDir, "node-1", copyFake, slog.New(slog.DiscardHandler)))
			state := check.Must(openFake(r.Dir))
			check.NoError(t, r.Replay(state))
			if got := state.entries(); r.Damage == nil || r.Unread != c.unread || !slices.Equal(got, c.want) {
				t.Errorf("recovered %q with %d unread entries and the damage %v, want %q and %d",
					got, r.Unread, r.Damage, c.want, c.unread)
			}
			check.NoError(t, r.Close())

			check.NoError(t, recoverVoter(&disk{}, dataDir), checkStoppedVoter(t, dataDir))
			if kept, _ := filepath.Glob(filepath.Join(dataDir, raftName, "damaged-7", walName, "*.wal")); len(kept) == 0 {
				t.Error("the damaged log was not kept")
			}
		})
	}
}

// bolt panics on some of these files while it holds their lock.
func TestRecovery_SurvivesTruncatedDatabases(t *testing.T) {
	for _, name := range []string{votesName, "wal/wal-meta.db"} {
		for _, size := range []int64{0, 100, 9000, 17000} {
			dataDir := newSurvivorDataDir(t)
			check.NoError(t, os.Truncate(filepath.Join(dataDir, raftName, name), size))

			if err := errors.Join(recoverVoter(&disk{}, dataDir), checkStoppedVoter(t, dataDir)); err != nil {
				t.Errorf("with %d bytes of %s: %v", size, name, err)
			}
		}
	}
}

func TestRecovery_DamagedLogSurvivesCrashAtEachStep(t *testing.T) {
	for stop := 1; ; stop++ {
		dataDir := newSurvivorDataDir(t)
		flipBitIn(t, dataDir, votesName, currentTermKey)

		steps := 0
		crashed := recoverVoter(&disk{hook: func(string) error {
			if steps++; steps >= stop {
				return errCrash
			}
			return nil
		}}, dataDir)

		if err := recoverVoter(&disk{}, dataDir); err != nil && !errors.Is(err, errRecovered) {
			t.Fatalf("after a crash at step %d, the next recovery returned %v", stop, err)
		}
		if err := checkStoppedVoter(t, dataDir); err != nil {
			t.Errorf("after a crash at step %d and another recovery: %v", stop, err)
		}
		if state := check.Must(openFake(filepath.Join(dataDir, stateName))); !slices.Contains(state.entries(), "proof 6") {
			t.Errorf("after a crash at step %d, the ledger is %q, want the last proof in it", stop, state.entries())
		}

		if crashed == nil {
			return
		}
	}
}
