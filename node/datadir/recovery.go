package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// FileReadmission is the request that the voter of a recovered region sends to the other regions.
const FileReadmission = "readmission.json"

// A recovery creates the region's next keys before anybody knows which version of the federation document will list
// them. So their files are named after the recovery, and get their usual names with that document.

// recoveryKeyFile returns the name of a key file of a recovery, such as region-log-recovery-1.key.
func recoveryKeyFile(name, number string) string {
	return strings.TrimSuffix(name, ".key") + "-recovery-" + number + ".key"
}

// RecoveryKeys returns the region's new keys after a recovery, and creates them at the first call. number counts the
// recoveries in the ledger, including this one. So a resumed recovery gets the same keys, and a later one other keys.
func (d *DataDir) RecoveryKeys(number int) (log, cosign federation.Key, err error) {
	log, err = d.recoveryKey(recoveryKeyFile(FileLogKey, fmt.Sprint(number)))
	if err != nil {
		return log, cosign, err
	}
	cosign, err = d.recoveryKey(recoveryKeyFile(FileCosignKey, fmt.Sprint(number)))
	return log, cosign, err
}

func (d *DataDir) recoveryKey(file string) (federation.Key, error) {
	key, err := pci.LoadKey(d.Path(file))
	if errors.Is(err, fs.ErrNotExist) {
		if key, err = pci.GenerateKey(); err == nil {
			err = d.replaceKey(file, key)
		}
	}
	if err != nil {
		return federation.Key{}, fmt.Errorf("create the region's new keys: %w", err)
	}
	return key.Public(), nil
}

// installRecoveryKeys copies the keys of a recovery to their usual names, if a document lists them. The originals stay,
// because an interrupted recovery may need them again.
func (d *DataDir) installRecoveryKeys(doc *federation.Document) error {
	region, listed := doc.Region(d.Identity.Region)
	if !listed || region.Generation == 0 {
		return nil
	}

	for name, wanted := range map[string]federation.Key{FileLogKey: region.LogKey, FileCosignKey: region.CosignKey} {
		key, err := d.findRecoveryKey(name, wanted)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the key is not from a recovery on this node
		}
		if err != nil {
			return err
		}
		if err := d.replaceKey(KeyFile(name, region.KeysSince()), key); err != nil {
			return err
		}
	}
	return nil
}

// findRecoveryKey returns the private key for a public one, or [fs.ErrNotExist].
func (d *DataDir) findRecoveryKey(name string, wanted federation.Key) (*pci.PrivateKey, error) {
	files, err := fs.Glob(os.DirFS(d.Dir), recoveryKeyFile(name, "*"))
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		key, err := pci.LoadKey(d.Path(file))
		if errors.Is(err, pci.ErrKeyDamaged) {
			continue // it may be that of an earlier recovery
		}
		if err != nil || key.Public() == wanted {
			return key, err
		}
	}
	return nil, fs.ErrNotExist
}

// Readmission returns the request in [FileReadmission]. The error matches [fs.ErrNotExist] if there is none.
func (d *DataDir) Readmission() (*federation.Readmission, error) {
	text, err := readFile(d.Path(FileReadmission))
	if err != nil {
		return nil, err
	}

	request, err := federation.ParseReadmission(text)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: run `bizra region recover --data-dir %s` again: %w",
			d.Path(FileReadmission), format.Shell(d.Dir), err)
	}
	return request, nil
}

// RequestsReadmission reports whether [FileReadmission] exists. The region then has no use for its former keys.
func (d *DataDir) RequestsReadmission() bool {
	_, err := os.Stat(d.Path(FileReadmission))
	return err == nil
}

// SaveReadmission replaces [FileReadmission].
func (d *DataDir) SaveReadmission(request *federation.Readmission) error {
	return durable.Replace(d.Path(FileReadmission), request.Canonical())
}

// RemoveReadmission removes [FileReadmission] durably, if it exists.
func (d *DataDir) RemoveReadmission() error {
	if err := durable.RemoveIfExists(d.Path(FileReadmission)); err != nil {
		return err
	}
	return durable.SyncDirs(d.Dir)
}
