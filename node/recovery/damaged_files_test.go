package recovery

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

type fileDamage struct {
	file, how string
	apply     func(data []byte) []byte // nil data removes the file
}

func (d fileDamage) String() string { return d.file + " " + d.how }

// inflict damages the file in a data directory. It returns the digest of what is left of it, if anything is.
func (d fileDamage) inflict(t *testing.T, dir string) map[[32]byte]string {
	path := filepath.Join(dir, d.file)
	intact := check.Must(os.ReadFile(path))
	damaged := d.apply(bytes.Clone(intact))
	if bytes.Equal(damaged, intact) {
		t.Fatalf("%v has not changed %s", d, intact)
	}
	if damaged == nil {
		check.NoError(t, os.Remove(path))
		return nil
	}

	check.NoError(t, os.WriteFile(path, damaged, 0o600))
	return map[[32]byte]string{sha256.Sum256(damaged): path}
}

func keyAndIdentityDamages() (damages []fileDamage) {
	for _, file := range []string{datadir.FileNodeKey, datadir.FileLogKey, datadir.FileNode, datadir.FileDocument} {
		for _, how := range []string{"truncated", "removed"} {
			damages = append(damages, fileDamage{file, how, fileDamages()[how]})
		}
	}

	// These leave the file well-formed.
	replacing := func(from, to string) func([]byte) []byte {
		return func(data []byte) []byte { return bytes.Replace(data, []byte(from), []byte(to), 1) }
	}
	return append(damages,
		fileDamage{datadir.FileNode, "another region", replacing(`"region":"a"`, `"region":"c"`)},
		fileDamage{datadir.FileDocument, "another region", replacing(`"name":"a"`, `"name":"c"`)},
		fileDamage{datadir.FileDocument, "another setting", replacing(`"history_days":`, `"history_days":1`)},
	)
}

func TestRepair_ReplacesDamagedKeyOrIdentity(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	for _, damage := range keyAndIdentityDamages() {
		t.Run(damage.String(), func(t *testing.T) {
			cfg := s.copyDataDir(t)
			cfg.Backup = ""
			damaged := damage.inflict(t, cfg.DataDir)

			n, err := node.Start(t.Context(), node.Config{DataDir: cfg.DataDir})
			if err == nil {
				err = errors.Join(node.AwaitReady(t.Context(), n), n.Close())
			}
			wantError(t, "the start", err, "`bizra region recover --data-dir "+cfg.DataDir+"`")

			// Without a confirmation, the damaged file stays in its place.
			check.NoError(t, check.Must(Open(t.Context(), cfg)).Close())
			for digest, path := range damaged {
				check.Equal(t, sha256.Sum256(check.Must(os.ReadFile(path))), digest)
			}

			report := check.Must(runRecovery(t.Context(), cfg))
			check.Equal(t, report.Intact, false)
			check.Equal(t, s.requireEntries(t, cfg.DataDir, len(s.entries)), s.texts)
			requireKept(t, damaged, cfg.DataDir)
			wantRecoveredOnce(t, cfg.DataDir)
		})
	}
}

// Until it is readmitted, a region of a federation has the document that lists its damaged key.
func TestRepair_ReplacesDamagedKeyInFederation(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(4, 1)
	for _, file := range []string{datadir.FileNodeKey, datadir.FileCosignKey, datadir.FileNode} {
		t.Run(file, func(t *testing.T) {
			dir := newStoppedVoter(t, fed)
			fileDamage{file: file, apply: fileDamages()["truncated"]}.inflict(t, dir)

			report := check.Must(runRecovery(t.Context(), Config{DataDir: dir, Operator: fed.Operators["a"]}))
			readmitted, _ := report.Readmission.Region("a")
			check.Equal(t, [32]byte(readmitted.Voters[0].NodeKey), check.Must(datadir.Open(dir)).NodeKey.Public())
			wantRecoveredOnce(t, dir)
		})
	}
}

func TestRepair_OnWorkstationReplacesKeyOrIdentity(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	for _, damage := range keyAndIdentityDamages() {
		t.Run(damage.String(), func(t *testing.T) {
			cfg := s.copyDataDir(t)
			cfg.Operator = nil
			check.NoError(t, datadir.CopyKeys(cfg.DataDir))
			damaged := damage.inflict(t, cfg.DataDir)

			check.Equal(t, check.Must(runRecovery(t.Context(), cfg)).Complete, true)
			requireKept(t, damaged, cfg.DataDir)
			check.Equal(t, s.requireEntries(t, cfg.DataDir, len(s.entries)), s.texts)
			check.Equal(t, len(startRecovered(t, cfg.DataDir).state.Began), 0)
		})
	}
}

func TestRepair_OnWorkstationRefusesKeyWithoutRightCopy(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, trimLog)
	for _, file := range []string{datadir.FileNodeKey, datadir.FileCosignKey} {
		cfg := s.copyDataDir(t)
		cfg.Operator = nil
		copied := filepath.Join(cfg.DataDir, datadir.DirKeyCopies, file)
		check.NoError(t, datadir.CopyKeys(cfg.DataDir), os.Remove(copied))
		damaged := fileDamage{file: file, apply: fileDamages()["truncated"]}.inflict(t, cfg.DataDir)

		_, err := runRecovery(t.Context(), cfg)
		wantError(t, "the repair without a copy of "+file, err, "has no intact copy")

		check.NoError(t, fsmtest.Key("wrong").Save(copied))
		_, err = runRecovery(t.Context(), cfg)
		wantError(t, "the repair with a wrong copy of "+file, err, "has no intact copy")
		requireKept(t, damaged, cfg.DataDir)
	}
}

func TestRepair_ReplacesDamagedVoterSets(t *testing.T) {
	check.E2E(t)

	cfg := newSurvivor(t, trimLog).copyDataDir(t)
	check.NoError(t, os.WriteFile(filepath.Join(cfg.DataDir, datadir.FileVoters), []byte(`{"a":`), 0o600))
	_, err := node.Start(t.Context(), node.Config{DataDir: cfg.DataDir})
	wantError(t, "the start", err, "delete it and start the node, which rebuilds it")

	report := check.Must(runRecovery(t.Context(), cfg))
	check.Equal(t, report.Replaced, []string{datadir.FileVoters})
	check.Equal(t, report.Complete, true)
	wantRecoveredOnce(t, cfg.DataDir)
}
