package integration_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// TestBackupCheck_DetectsDamageToEveryFile damages each file. The check finds it, a restore can do without most, and a
// run with All repairs it.
func TestBackupCheck_DetectsDamageToEveryFile(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	for _, name := range []string{"erased", "kept"} {
		r.mustSubmitFields("session.open", map[string]any{"region": "a", "session": name, "reason": "the text that is " + name}, r.agent.Signer)
	}

	r.runBackup()
	r.mustSubmitFields("attachment.erase", map[string]any{"region": "a", "session": "erased"}, client.Sender{Key: r.node.Operator})
	entries := r.runBackup().Entries
	if contents, err := r.auditAndCheck(); err != nil || contents.Present != 1 {
		t.Fatalf("the sound backup: %v, %v", contents, err)
	}

	all, intact := r.config(), r.readFiles()
	all.All = true
	for path, text := range intact {
		if path == "attachments/erased" { // only says how far the erasures were carried out
			continue
		}
		if strings.HasPrefix(path, "snapshots/") { // a backup needs none; TestArchive_GatesPruningAndServesPrunedEntries damages one
			continue
		}
		for how, damaged := range map[string][]byte{
			"changed": append(bytes.Clone(text[:len(text)-1]), text[len(text)-1]^0x40),
			"emptied": {},
			"removed": nil,
		} {
			err := os.RemoveAll(string(r.dir))
			for name, content := range intact {
				if name == path {
					content = damaged
				}
				if file := r.path(name); content != nil {
					err = errors.Join(err, os.MkdirAll(file[:strings.LastIndex(file, "/")], 0o700), os.WriteFile(file, content, 0o600))
				}
			}

			if err != nil {
				t.Fatal(err)
			}

			contents, err := r.auditAndCheck()
			if err == nil || strings.HasPrefix(path, "attachments/0") && (contents.Present != 0 || (contents.Damaged == 1) != (how == "changed")) {
				t.Errorf("%s was %s, and the check found %v, %v", path, how, contents, err)
			}
			if path == "checkpoint" {
				continue
			}
			if got, err := r.salvagedSize(); (err == nil && got == entries) == strings.HasPrefix(path, "tile/entries/") {
				t.Errorf("%s was %s, and a restore has %d of %d entries: %v", path, how, got, entries, err)
			}

			_, err = backup.Run(t.Context(), all)
			if contents, checked := r.auditAndCheck(); err != nil || checked != nil || contents.Present != 1 {
				t.Errorf("%s was %s and not repaired: %v, %v, %v", path, how, err, contents, checked)
			}
		}
	}

	if len(intact) < 7 {
		t.Errorf("the backup has %d files", len(intact))
	}
}

func (r *backupRig) salvagedSize() (entries int64, err error) {
	source, err := r.dir.Salvage(r.t.Context())
	if err != nil {
		return 0, err
	}
	report, err := audit.Run(r.t.Context(), audit.Config{
		Source:   source,
		Store:    store.NewMemory(),
		Document: r.node.Document,
	})
	return report.Entries, err
}

func TestBackup_BlamesItsOwnDamagedCheckpoint(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(1)
	r.runBackup()

	// The third line is the root.
	lines := strings.Split(string(r.readFiles()["checkpoint"]), "\n")
	lines[2] = strings.Repeat("A", 43) + "="
	r.must(os.WriteFile(r.path("checkpoint"), []byte(strings.Join(lines, "\n")), 0o600))
	r.wantBackupError(r.config(), backup.ErrDamaged, "move it out of the backup")

	r.must(os.Remove(r.path("checkpoint")))
	check.NoError(t, new(r.runBackup()).Err())
}
