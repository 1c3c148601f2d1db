package home

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/federation/amend"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// TestFillHomeCopiesNewKeys: a copy of a home from a mounted secret has the region's present keys.
func TestFillHomeCopiesNewKeys(t *testing.T) {
	fed := fsmtest.New(1, 1)
	from, dir := fed.Home(t, "a", 0), t.TempDir()
	next := fed.Document.Next()
	log, cosign := fsmtest.Key("new-log"), fsmtest.Key("new-cosign")
	next.SetKeys(&next.Regions[0], log.Public(), cosign.Public())
	for name, k := range map[string]*pci.PrivateKey{FileLogKey: log, FileCosignKey: cosign} {
		if err := k.Save(filepath.Join(from, KeyFile(name, 2))); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.WriteFile(filepath.Join(from, FileDocument), next.Canonical(), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Fill(dir, from); err != nil {
		t.Fatal(err)
	}

	for _, home := range []string{from, dir} {
		h, err := Open(home)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := h.RegionKeys(next); err != nil {
			t.Errorf("copied: %v: %v", home == dir, err)
		}
	}
}

// TestFillHomeOfARegionThatJoined does the same for a region whose first keys have a number, as `bizra federation
// extend` creates them.
func TestFillHomeOfARegionThatJoined(t *testing.T) {
	fed := fsmtest.New(2, 1, fsmtest.Later(2), func(d *federation.Document) { d.Regions[0].Generation = 2 })
	from, dir := fed.Home(t, "a", 0), t.TempDir()
	for _, name := range []string{FileLogKey, FileCosignKey} {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(from, KeyFile(name, 2))); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := Open(from); err != nil {
		t.Fatal(err)
	}
	if err := Fill(dir, from); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir); err != nil {
		t.Errorf("the copy cannot be opened: %v", err)
	}
}

// TestLostRegionKeys: a region whose keys are lost still adopts the document that gives it new ones. A wrong key file
// is not replaced, and the error names it.
func TestLostRegionKeys(t *testing.T) {
	fed := fsmtest.New(2, 1)
	dir := fed.Home(t, "a", 0)
	h, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, FileCosignKey)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}

	h.Keys = voters.RegionKeys{}
	cosignKey := func() (pci.Signer, error) {
		keys, err := h.RegionKeys(fed.Document)
		return keys.Cosign, err
	}
	f := &amend.Federation{Region: "a", Document: fed.Document}
	if err := f.Sign(&fsm.DocumentStep{Step: fsm.StepAdopt, Version: 2}, cosignKey); err != nil {
		t.Errorf("adopt a document without keys: %v", err)
	}
	if err := f.Sign(&fsm.DocumentStep{Step: fsm.StepSignCommit, Version: 2, Round: 1}, cosignKey); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("vote without keys: %v", err)
	}
	if err := fsmtest.Key("wrong").Save(path); err != nil {
		t.Fatal(err)
	}
	if err := h.SaveRegionKeys(fed.Document, voters.RegionKeys{Log: fed.LogKeys["a"], Cosign: fed.Cosign["a"]}); err == nil || !strings.Contains(err.Error(), path+" has another key") {
		t.Errorf("the right keys beside a wrong file: %v", err)
	}
}
