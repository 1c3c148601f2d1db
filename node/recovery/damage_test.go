package recovery

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// textsOutsideStore returns the entries whose text is in a file of a data directory that no erasure reaches.
func (s *survivor) textsOutsideStore(t *testing.T, dir string) (indexes []int64) {
	var outside []byte
	for _, name := range check.Must(os.ReadDir(dir)) {
		if path := filepath.Join(dir, name.Name()); path != region.AttachmentDir(dir) {
			for _, file := range contentDigests(t, path) {
				outside = append(outside, check.Must(os.ReadFile(file))...)
			}
		}
	}

	for _, index := range slices.Sorted(maps.Keys(s.texts)) {
		if bytes.Contains(outside, []byte(s.texts[index])) {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

func TestRepair_KeepsOnlyTextsThatItCannotRecover(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	old, late := int64(len(s.entries)-laterEntries-5), int64(len(s.entries)-5)
	inText := func(index int64) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			flipBitIn(t, filepath.Join(region.AttachmentDir(dir), "0*"), []byte(s.texts[index]))
		}
	}
	inHeader := func(index int64) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			session := check.Must(entry.Parse(s.entries[index])).Outcome.Session
			flipBitIn(t, filepath.Join(region.AttachmentDir(dir), "0*"), []byte(session))
		}
	}

	for name, c := range map[string]struct {
		damage   func(*testing.T, string)
		isKept   bool
		readable []int64
	}{
		"a text in the backup":      {inText(old), false, nil},
		"a header in the backup":    {inHeader(old), false, nil},
		"an entry in the backup":    {func(t *testing.T, dir string) { damageEntry(t, dir, s.entries[old]) }, false, nil},
		"a text after the backup":   {inText(late), true, nil},
		"a header after the backup": {inHeader(late), true, []int64{late}},
		"an entry after the backup": {
			func(t *testing.T, dir string) { damageEntry(t, dir, s.entries[late]) },
			true,
			[]int64{late, late + 1, late + 2, late + 3, late + 4},
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := s.copyDataDir(t)
			c.damage(t, cfg.DataDir)

			report := check.Must(runRecovery(t.Context(), cfg))
			check.Equal(t, s.textsOutsideStore(t, cfg.DataDir), c.readable)
			check.Equal(t, len(report.KeptTexts) > 0, c.isKept)
		})
	}
}

func TestRepair_HonorsLostErasure(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	erased := slices.Min(slices.Collect(maps.Keys(s.texts)))
	session := check.Must(entry.Parse(s.entries[erased])).Outcome.Session

	check.NoError(t, s.Up(t.Context()))
	operator := fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Unlimited).Operator("a", s.Clock.Wall().UnixMilli())
	proof := operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "session": session}, "")
	if result := check.Must(s.Running().Submit(t.Context(), [][]byte{proof.Canonical()}))[0]; !result.Receipt.Accepted() {
		t.Fatal(result.Receipt.Message())
	}
	s.openSessions(t, 2)
	check.Must(s.Prune(t.Context()))
	check.NoError(t, s.Down())

	cfg := s.copyDataDir(t)
	first := len(s.entries) - 5
	damageEntry(t, cfg.DataDir, s.entries[first])

	report := check.Must(runRecovery(t.Context(), cfg))
	check.Equal(t, report.Loss.Erasures, []string{"bizra ledger erase --session " + session})
	check.Equal(t, s.requireEntries(t, cfg.DataDir, first)[erased], "")
	wantRecoveredOnce(t, cfg.DataDir)
}

// A workstation keeps its keys, so it would sign two ledgers.
func TestRepair_RefusesLossOnWorkstation(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	cfg := s.copyDataDir(t)
	cfg.Operator = nil
	damageEntry(t, cfg.DataDir, s.entries[len(s.entries)-5])
	damaged := contentDigests(t, filepath.Join(cfg.DataDir, datadir.DirState))

	_, err := runRecovery(t.Context(), cfg)
	wantError(t, "the repair", err, "run `bizra up` to create a new region")
	requireKept(t, damaged, filepath.Join(cfg.DataDir, datadir.DirState))
}

func TestRepair_WithLossCanBeRepeated(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	first := len(s.entries) - 5
	cfg := s.copyDataDir(t)
	damageEntry(t, cfg.DataDir, s.entries[first])

	// The backup's disk fails after the confirmation.
	r := check.Must(Open(t.Context(), cfg))
	file := check.Must(filepath.Glob(filepath.Join(s.backup.AttachmentDir(), "0*")))[0]
	check.NoError(t, os.Rename(file, file+".away"), os.Symlink("missing", file))
	if err := r.Commit(t.Context()); err == nil || !strings.Contains(err.Error(), file) {
		t.Fatalf("Commit() = %v, want the backup's error", err)
	}
	check.NoError(t, r.Close(), os.Remove(file), os.Rename(file+".away", file))

	check.Must(runRecovery(t.Context(), cfg))
	maps.DeleteFunc(s.texts, func(index int64, _ string) bool { return index >= int64(first) })
	check.Equal(t, s.requireEntries(t, cfg.DataDir, first), s.texts)
}
