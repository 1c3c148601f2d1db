package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRegionKeys_MissingOrWrongKeyFile: a region whose keys are lost still adopts the document that gives it new ones.
// A wrong key file is not replaced, and the error names it.
func TestRegionKeys_MissingOrWrongKeyFile(t *testing.T) {
	fed := fsmtest.New(2, 1)
	dir := fed.DataDir(t, "a", 0)
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, FileCosignKey)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}

	d.Keys = voters.RegionKeys{}
	cosignKey := func() (pci.Signer, error) {
		keys, err := d.RegionKeys(fed.Document)
		return keys.Cosign, err
	}
	f := &amend.Federation{Region: "a", Document: fed.Document}
	if err := f.Sign(&entry.DocumentStep{Step: entry.StepAdopt, Version: 2}, cosignKey); err != nil {
		t.Errorf("adopt a document without keys: %v", err)
	}
	if err := f.Sign(&entry.DocumentStep{Step: entry.StepSignCommit, Version: 2, Round: 1}, cosignKey); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("vote without keys: %v", err)
	}
	if err := fsmtest.Key("wrong").Save(path); err != nil {
		t.Fatal(err)
	}
	if err := d.SaveRegionKeys(fed.Document, voters.RegionKeys{Log: fed.LogKeys["a"], Cosign: fed.Cosign["a"]}); err == nil || !strings.Contains(err.Error(), path+" does not match the region's key") {
		t.Errorf("the right keys beside a wrong file: %v", err)
	}
}

func TestKeysIfPresent_AcceptsMissingButNotWrongKeys(t *testing.T) {
	fed := fsmtest.New(1, 1)
	d := &DataDir{Dir: t.TempDir(), Identity: Identity{Region: "a"}}
	if keys, err := d.KeysIfPresent(fed.Document); err != nil || keys.Log != nil {
		t.Errorf("without key files: %+v, %v; want no keys and no error", keys, err)
	}

	check.NoError(t, fsmtest.Key("wrong").Save(d.Path(FileLogKey)))
	if _, err := d.KeysIfPresent(fed.Document); err == nil || !strings.Contains(err.Error(), "is not the key of region") {
		t.Errorf("with a wrong key: %v, want an error", err)
	}
}

func TestDataDir_SavesNoKeysForUnlistedRegion(t *testing.T) {
	fed := fsmtest.New(1, 1)
	d := &DataDir{Dir: t.TempDir(), Identity: Identity{Region: "zz"}}
	_, readErr := d.RegionKeys(fed.Document)
	for _, err := range []error{
		readErr,
		d.SaveRegionKeys(fed.Document, voters.RegionKeys{Log: fed.LogKeys["a"], Cosign: fed.Cosign["a"]}),
		d.SaveInitialVoter(fed.Document, "zz", fed.LogKeys["a"], fed.Cosign["a"]),
	} {
		if err == nil || !strings.Contains(err.Error(), `no region "zz"`) {
			t.Errorf("got %v, want an error that names the region", err)
		}
	}
	if files := check.Must(os.ReadDir(d.Dir)); len(files) > 0 {
		t.Errorf("the directory has %v, want nothing", files)
	}
}
