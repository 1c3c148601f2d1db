package recovery

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// laterEntries is the number of entries that a [survivor] has appended after its backup.
const laterEntries = 20

// survivor is the stopped only voter of a region, and its backup.
type survivor struct {
	*nodetest.Node
	backup  backup.Dir
	entries [][]byte
	texts   map[int64]string // the attachment of each entry that has one
}

// trimLog makes a voter keep almost no Raft log, as one does whose entries are old.
func trimLog(cfg *node.Config) {
	cfg.Raft.SnapshotEntries = 1
	cfg.Raft.TrailingEntries = 1
}

func newSurvivor(t *testing.T, configure func(*node.Config)) *survivor {
	n, err := nodetest.StartWith(t.Context(), nodetest.Options{Configure: configure}, fsmtest.Unlimited)
	check.NoError(t, err)
	t.Cleanup(func() { check.NoError(t, n.Stop()) })

	s := &survivor{Node: n, backup: backup.Dir(t.TempDir()), texts: map[int64]string{}}
	s.openSessions(t, 40)

	source := check.Must(client.New(client.Config{URLs: []string{n.URL}}))
	defer source.Close()
	check.Must(backup.Run(t.Context(), backup.Config{Source: source, Dir: s.backup}))

	for range laterEntries / 2 {
		s.openSessions(t, 2)
	}
	check.Must(n.Prune(t.Context()))
	check.NoError(t, n.Down())
	s.entries, _ = readLedger(t, n.DataDir())
	return s
}

// openSessions appends entries with an attachment each, in one Raft command.
func (s *survivor) openSessions(t *testing.T, count int) {
	agent := s.Agent()
	var proofs [][]byte
	var texts []string
	for i := range count {
		text := attachment.Attachment{Text: fmt.Sprint("the reason of ", agent.AgentID, "-", i, ".")}
		data := map[string]any{"region": "a", "session": fmt.Sprint(agent.AgentID, "-", i), "reason": check.Must(text.Digest()).Fields()}
		proof := client.Proof{Envelope: agent.Sign(action.SessionOpen, data, ""), Attachments: []attachment.Attachment{text}}
		proofs, texts = append(proofs, proof.Submission()), append(texts, text.Text)
	}

	for i, result := range check.Must(s.Running().Submit(t.Context(), proofs)) {
		if !result.Receipt.Accepted() {
			t.Fatalf("a proof was not accepted: %+v", result)
		}
		s.texts[result.Receipt.Index] = texts[i]
	}
}

// readLedger returns the entries of a stopped voter, with nil for the pruned ones, and their attachments.
func readLedger(t *testing.T, dir string) (entries [][]byte, texts map[int64]string) {
	t.Helper()
	texts = map[int64]string{}
	check.NoError(t, withStoppedNode(dir, func(voter *stoppedNode) error {
		log := voter.view.Ledger()
		entries = make([][]byte, check.Must(log.Size()))
		for index := check.Must(log.First()); index < int64(len(entries)); index++ {
			entries[index] = bytes.Clone(check.Must(log.Entry(index)))
		}

		page, err := voter.EntryAttachments(t.Context(), 0, "")
		check.NoError(t, err)
		for _, attached := range page.Attachments {
			texts[attached.Index] = attached.Text
		}
		return nil
	}))
	return entries, texts
}

// copyDataDir returns a copy of the survivor's data directory, and the configuration that recovers it.
func (s *survivor) copyDataDir(t *testing.T) Config {
	dir := t.TempDir()
	check.NoError(t, copyPrivate(dir, s.DataDir()))
	return Config{DataDir: dir, Backup: s.backup, Operator: s.Operator}
}

// requireEntries fails unless a recovered ledger begins with the survivor's first entries, and passes a check.
func (s *survivor) requireEntries(t *testing.T, dir string, count int) (texts map[int64]string) {
	t.Helper()
	entries, texts := readLedger(t, dir)
	if len(entries) < count || !slices.EqualFunc(entries[:count], s.entries[:count], bytes.Equal) {
		t.Fatalf("the recovered ledger has %d entries, want it to begin with the survivor's first %d", len(entries), count)
	}
	mustFsck(t, dir)
	return texts
}

// flipBitIn damages the first occurrence of a text in the files that match a pattern.
func flipBitIn(t *testing.T, pattern string, text []byte) {
	t.Helper()
	for _, path := range check.Must(filepath.Glob(pattern)) {
		data := check.Must(os.ReadFile(path))
		if at := bytes.Index(data, text); at >= 0 {
			data[at+len(text)/2] ^= 1
			check.NoError(t, os.WriteFile(path, data, 0o600))
			return
		}
	}
	t.Fatalf("no file in %s contains %.40q", pattern, text)
}

func damageEntry(t *testing.T, dir string, entry []byte) {
	t.Helper()
	flipBitIn(t, filepath.Join(dir, datadir.DirState, "series-*-values*"), entry)
}

// contentDigests returns the digests of the files below a directory that are not empty, with a path for each.
func contentDigests(t *testing.T, dir string) map[[32]byte]string {
	digests := map[[32]byte]string{}
	check.NoError(t, filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() {
			if data := check.Must(os.ReadFile(path)); len(data) > 0 {
				digests[sha256.Sum256(data)] = path
			}
		}
		return err
	}))
	return digests
}

// requireKept fails unless a file with each of the digests is still somewhere below a directory.
func requireKept(t *testing.T, digests map[[32]byte]string, dir string) {
	t.Helper()
	now := contentDigests(t, dir)
	for digest, path := range digests {
		if now[digest] == "" {
			t.Errorf("no copy of %s is left", path)
		}
	}
}

// fileDamages returns ways to damage the content of a file. Without content, the file is removed.
func fileDamages() map[string]func(data []byte) []byte {
	flip := func(percent int) func([]byte) []byte {
		return func(data []byte) []byte {
			used := max(len(bytes.TrimRight(data, "\x00")), 1) // some files are preallocated
			data[(used-1)*percent/100] ^= 1
			return data
		}
	}
	return map[string]func([]byte) []byte{
		"early bit": flip(20),
		"late bit":  flip(90),
		"truncated": func(data []byte) []byte { return data[:len(bytes.TrimRight(data, "\x00"))/2] },
		"removed":   func([]byte) []byte { return nil },
	}
}

// The Raft log has every entry, so none may be lost whichever one file is damaged.
func TestRebuild_RepairsEachDamagedFile(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, nil)
	var paths []string
	for _, dir := range []string{datadir.DirState, datadir.DirRaft, "snapshots", "attachments"} {
		paths = slices.AppendSeq(paths, maps.Values(contentDigests(t, filepath.Join(s.DataDir(), dir))))
	}
	if len(paths) < 10 {
		t.Fatalf("the data directory has only the files %q", paths)
	}

	for _, path := range paths {
		name := check.Must(filepath.Rel(s.DataDir(), path))
		for how, damage := range fileDamages() {
			t.Run(name+" "+how, func(t *testing.T) {
				cfg := s.copyDataDir(t)
				path := filepath.Join(cfg.DataDir, name)
				damaged := damage(check.Must(os.ReadFile(path)))
				check.NoError(t, os.WriteFile(path, damaged, 0o600))
				if damaged == nil {
					check.NoError(t, os.Remove(path))
				}

				report, err := runRecovery(t.Context(), cfg)
				check.NoError(t, err)
				texts := s.requireEntries(t, cfg.DataDir, len(s.entries))
				if report.Loss != nil {
					t.Errorf("the report has the loss %+v, want none", report.Loss)
				}
				for index, want := range s.texts {
					mayBeLost := report.AttachmentDamage != "" && index >= int64(len(s.entries)-laterEntries)
					if texts[index] != want && !mayBeLost {
						t.Errorf("entry %d has the attachment %q, want %q", index, texts[index], want)
					}
				}
				if len(damaged) > 0 && report.StateDamage+report.LogDamage != "" {
					requireKept(t, map[[32]byte]string{sha256.Sum256(damaged): name}, cfg.DataDir)
				}
			})
		}
	}
}

// The Raft log has none of the entries, so the later ones must come from the damaged store's own files.
func TestRebuild_JoinsBackupAndEntryFiles(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	removing := func(pattern string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			check.NoError(t, os.Remove(check.Must(filepath.Glob(filepath.Join(dir, datadir.DirState, pattern)))[0]))
		}
	}
	for name, damage := range map[string]func(*testing.T, string){
		"an old entry": func(t *testing.T, dir string) { damageEntry(t, dir, s.entries[10]) },
		"a table":      removing("*.sst"),
		"the manifest, after a failed start": func(t *testing.T, dir string) {
			paths := check.Must(filepath.Glob(filepath.Join(dir, datadir.DirState, "MANIFEST-*")))
			path := paths[len(paths)-1]
			check.NoError(t, os.WriteFile(path, fileDamages()["late bit"](check.Must(os.ReadFile(path))), 0o600))
			if n, err := node.Start(t.Context(), node.Config{DataDir: dir}); err == nil {
				_ = errors.Join(node.AwaitReady(t.Context(), n), n.Close()) // it finds the damage
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := s.copyDataDir(t)
			damage(t, cfg.DataDir)
			damaged := contentDigests(t, filepath.Join(cfg.DataDir, datadir.DirState))

			report, err := runRecovery(t.Context(), cfg)
			check.NoError(t, err)
			var want *Loss
			if strings.Contains(report.StateDamage, "older than the snapshot") {
				want = &Loss{First: int64(len(s.entries))} // such a state's entry files may end too early
			}
			check.Equal(t, report.Loss, want)
			check.Equal(t, s.requireEntries(t, cfg.DataDir, len(s.entries)), s.texts)
			if report.StateDamage != "" {
				requireKept(t, damaged, report.DamagedFiles)
			}
			wantRecoveredOnce(t, cfg.DataDir)
		})
	}
}

func TestRebuild_NamesEntriesThatNoSourceHas(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	const lost = laterEntries - 5
	first := len(s.entries) - lost
	cfg := s.copyDataDir(t)
	damageEntry(t, cfg.DataDir, s.entries[first])
	damaged := contentDigests(t, filepath.Join(cfg.DataDir, datadir.DirState))

	withoutBackup := cfg
	withoutBackup.Backup = ""
	_, err := runRecovery(t.Context(), withoutBackup)
	wantError(t, "without a backup", err, "add --backup")
	requireKept(t, damaged, cfg.DataDir)

	report, err := runRecovery(t.Context(), cfg)
	check.NoError(t, err)
	check.Equal(t, report.Loss, &Loss{First: int64(first), Entries: lost})
	requireKept(t, damaged, report.DamagedFiles)

	// The region uses the indexes of the lost entries again, so their attachments must not stay.
	maps.DeleteFunc(s.texts, func(index int64, _ string) bool { return index >= int64(first) })
	check.Equal(t, s.requireEntries(t, cfg.DataDir, first), s.texts)
	wantRecoveredOnce(t, cfg.DataDir)
}

// Without the file, nothing but the survivor's certificate shows that there were later entries.
func TestRebuild_ReportsLostEntryFile(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	cfg := s.copyDataDir(t)
	check.NoError(t, os.RemoveAll(filepath.Join(cfg.DataDir, datadir.DirState)))

	report, err := runRecovery(t.Context(), cfg)
	check.NoError(t, err)
	if first := int64(len(s.entries) - laterEntries); report.Loss == nil || report.Loss.First != first {
		t.Errorf("the report has the loss %+v, want one from entry %d", report.Loss, first)
	}
}

func TestRebuild_RefusesBackupOfOtherLedger(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	cfg := s.copyDataDir(t)
	cfg.Backup = newSurvivor(t, nil).backup
	damageEntry(t, cfg.DataDir, s.entries[10])
	damaged := contentDigests(t, filepath.Join(cfg.DataDir, datadir.DirState))

	_, err := runRecovery(t.Context(), cfg)
	wantError(t, "the recovery", err, "check that --backup is a backup of this ledger")
	requireKept(t, damaged, filepath.Join(cfg.DataDir, datadir.DirState))
}

// A workstation has neither a backup nor an operator's key, and its region must stay open.
func TestRebuild_RepairsWorkstationFromRaftLog(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, nil)
	cfg := Config{DataDir: s.copyDataDir(t).DataDir}
	damageEntry(t, cfg.DataDir, s.entries[10])

	_, err := runRecovery(t.Context(), cfg)
	check.NoError(t, err)
	check.Equal(t, s.requireEntries(t, cfg.DataDir, len(s.entries)), s.texts)
	if state := startRecovered(t, cfg.DataDir).state; len(state.Began) > 0 || state.OperatorsOnly {
		t.Errorf("the state is %+v, want the same generation, open to all", state)
	}
}

func TestRebuild_RequiresOperatorInFederation(t *testing.T) {
	check.E2E(t)

	_, err := runRecovery(t.Context(), Config{DataDir: newStoppedVoter(t, fsmtest.New(4, 1))})
	wantError(t, "the recovery", err, "specify --operator-key")
}

func TestRebuild_RepairsPrunedVoterFromArchive(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	check.NoError(t, voter.Up(t.Context()))
	check.Must(voter.PassDay(t.Context(), laterEntries))
	check.NoError(t, voter.Down())
	want, _ := readLedger(t, voter.DataDir())
	damageEntry(t, voter.DataDir(), want[ledger.TileWidth+1])

	report, err := runRecovery(t.Context(), Config{DataDir: voter.DataDir(), Backup: archive, Operator: voter.Operator})
	check.NoError(t, err)
	check.Equal(t, report.Loss, nil)
	got, _ := readLedger(t, voter.DataDir())
	check.Equal(t, got[len(want)-1], want[len(want)-1])
	wantRecoveredOnce(t, voter.DataDir())
}

// The other regions have attested the entries after the backup, so the readmission must keep them.
func TestRebuild_RepairsVoterOfFederation(t *testing.T) {
	check.E2E(t)

	f := newPrunedFederation(t, 0)
	size := f.openSessions(laterEntries)
	f.stop("a")
	entries, _ := readLedger(t, f.dirs["a"])
	damageEntry(t, f.dirs["a"], entries[size-laterEntries-1])

	f.recoverAndReadmit()
	own, _ := f.fed.Document.Region("a")
	check.Equal(t, own.Keeps.Entries, size)

	f.openSessions(1)
	f.backUp()
	f.wantValidArchive()
}

func TestRebuild_RepairsPrunedVoterFromOwnSnapshot(t *testing.T) {
	check.E2E(t)

	voter, _ := newPrunedVoter(t)
	check.NoError(t, voter.Up(t.Context()))
	check.Must(voter.PassDay(t.Context(), 2))
	check.NoError(t, voter.Down())
	want, _ := readLedger(t, voter.DataDir())

	for _, pattern := range []string{"*.sst", "series-48-values*"} {
		t.Run(pattern, func(t *testing.T) {
			dir := t.TempDir()
			check.NoError(t, copyPrivate(dir, voter.DataDir()))
			path := check.Must(filepath.Glob(filepath.Join(dir, datadir.DirState, pattern)))[0]
			damaged := check.Must(os.ReadFile(path))
			damaged[len(damaged)-1] ^= 1
			check.NoError(t, os.WriteFile(path, damaged, 0o600))
			if pattern == "*.sst" {
				check.NoError(t, os.Remove(path))
			}

			report, err := runRecovery(t.Context(), Config{DataDir: dir, Operator: voter.Operator})
			check.NoError(t, err)
			if report.StateDamage == "" || report.Loss != nil {
				t.Errorf("the report is %+v, want damage and no loss", report)
			}
			got, _ := readLedger(t, dir)
			check.Equal(t, got[:len(want)], want)
			mustFsck(t, dir)
			wantRecoveredOnce(t, dir)
		})
	}
}

func TestRebuild_PrefersOwnSnapshotToOutdatedBackup(t *testing.T) {
	check.E2E(t)

	voter, err := nodetest.StartWith(t.Context(), nodetest.Options{DaysAgo: 9, Configure: func(cfg *node.Config) {
		cfg.Keep = 2
		cfg.Archive = "none"
		trimLog(cfg)
	}}, fsmtest.ShortHistory)
	check.NoError(t, err)
	defer voter.Stop()

	source := check.Must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer source.Close()
	outdated := backup.Dir(t.TempDir())
	check.Must(voter.PassDay(t.Context(), 20))
	check.Must(backup.Run(t.Context(), backup.Config{Source: source, Dir: outdated}))
	for _, proofs := range []int{300, 300, 300, 300, 300, 2} {
		check.Must(voter.PassDay(t.Context(), proofs))
	}
	check.NoError(t, voter.Down())

	dir := voter.DataDir()
	want, _ := readLedger(t, dir)
	check.Equal(t, want[ledger.TileWidth-1], nil) // pruned beyond the backup
	check.NoError(t, os.Remove(check.Must(filepath.Glob(filepath.Join(dir, datadir.DirState, "*.sst")))[0]))

	report, err := runRecovery(t.Context(), Config{DataDir: dir, Backup: outdated, Operator: voter.Operator})
	check.NoError(t, err)
	check.Equal(t, report.Loss, nil)
	got, _ := readLedger(t, dir)
	check.Equal(t, got[len(want)-1], want[len(want)-1])
	mustFsck(t, dir)
}

func TestRebuild_RefusesStoreOfLaterPebble(t *testing.T) {
	check.E2E(t)

	dir := newStoppedVoter(t, fsmtest.New(1, 1))
	marker := check.Must(filepath.Glob(filepath.Join(dir, datadir.DirState, "marker.format-version.*")))[0]
	check.NoError(t, os.Rename(marker, marker[:len(marker)-3]+"999"))

	_, err := runRecovery(t.Context(), Config{DataDir: dir})
	wantError(t, "the recovery", err, "run the version of bizra that wrote it")
}
