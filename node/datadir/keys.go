package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// KeyFile returns the name of a region's key file. It is region-log.key for the region's first key, and
// region-log-2.key for a key that it has had since version 2 of the federation document.
func KeyFile(name string, since int64) string {
	if since == 0 {
		return name
	}
	return fmt.Sprintf("%s-%d.key", strings.TrimSuffix(name, ".key"), since)
}

// openKey opens a key file of the data directory.
func openKey(path string) (pci.Signer, error) {
	key, err := keyfile.Open(path, nil)

	// That error would advise creating a new key, which is not the one that the region knows.
	if err != nil && keyfile.IsMalformed(path) {
		return nil, damagedFileError(path, errors.New("it does not contain a key"))
	}
	return key, err
}

// RegionKeys returns the keys that a federation document lists for the data directory's region. The error matches
// [fs.ErrNotExist] if the data directory does not have them.
func (d *DataDir) RegionKeys(doc *federation.Document) (voters.RegionKeys, error) {
	region, err := d.Region(doc)
	if err != nil {
		return voters.RegionKeys{}, err
	}

	d.keysMu.Lock()
	defer d.keysMu.Unlock()

	for _, k := range []struct {
		key  *pci.Signer
		name string
		want federation.Key
	}{{&d.Keys.Log, FileLogKey, region.LogKey}, {&d.Keys.Cosign, FileCosignKey, region.CosignKey}} {
		if *k.key != nil && (*k.key).Public() == k.want {
			continue
		}

		path := d.Path(KeyFile(k.name, region.KeysSince()))
		key, err := openKey(path)
		if errors.Is(err, fs.ErrNotExist) {
			return d.Keys, fmt.Errorf("a voter requires %s (%w): copy it from another voter's data directory, "+
				"or from the directory that `bizra federation propose --new-keys` wrote it to. %s",
				path, fs.ErrNotExist, repairAdvice(d.Dir))
		}
		if err != nil {
			return d.Keys, err
		}
		if key.Public() != k.want {
			return d.Keys, damagedFileError(path+" or "+FileDocument,
				fmt.Errorf("the key in the file is not the key of region %q in the federation document", region.Name))
		}
		*k.key = key
	}

	return d.Keys, nil
}

// KeysInAgent reports whether an SSH agent holds a key of the region.
func (d *DataDir) KeysInAgent(doc *federation.Document) bool {
	keys, err := d.RegionKeys(doc)
	if err != nil {
		return false
	}
	_, log := keys.Log.(*pci.PrivateKey)
	_, cosign := keys.Cosign.(*pci.PrivateKey)
	return !log || !cosign
}

// CheckAgent returns an error if an SSH agent should hold a key of the region but does not have it now.
func CheckAgent(keys voters.RegionKeys) error {
	return cmp.Or(keyfile.Check(keys.Log), keyfile.Check(keys.Cosign))
}

// KeysIfPresent is RegionKeys for a node that becomes a voter. Missing keys are not an error, because the leader may
// send them.
func (d *DataDir) KeysIfPresent(doc *federation.Document) (voters.RegionKeys, error) {
	keys, err := d.RegionKeys(doc)
	if errors.Is(err, fs.ErrNotExist) {
		return voters.RegionKeys{}, nil
	}
	return keys, cmp.Or(err, CheckAgent(keys))
}

// Region returns the data directory's region in a federation document.
func (d *DataDir) Region(doc *federation.Document) (*federation.Region, error) {
	r, ok := doc.Region(d.Identity.Region)
	if !ok {
		return nil, fmt.Errorf("the federation document has no region %q", d.Identity.Region)
	}
	return r, nil
}

// SaveRegionKeys writes the region's keys that the leader has sent.
func (d *DataDir) SaveRegionKeys(doc *federation.Document, keys voters.RegionKeys) error {
	r, err := d.Region(doc)
	if err != nil {
		return err
	}

	for name, key := range map[string]pci.Signer{FileLogKey: keys.Log, FileCosignKey: keys.Cosign} {
		path := d.Path(KeyFile(name, r.KeysSince()))
		was, err := keyfile.Open(path, nil)
		if err == nil && was.Public() == key.Public() {
			continue
		}
		if err == nil {
			return fmt.Errorf("%s does not match the region's key: move the file elsewhere", path)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := keyfile.Save(key, path); err != nil {
			return err
		}
	}

	_, err = d.RegionKeys(doc)
	return err
}
