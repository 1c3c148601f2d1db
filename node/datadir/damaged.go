package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// IsDamaged reports whether err says that a key, [FileNode] or [FileDocument] is damaged, missing or unreadable.
func IsDamaged(err error) bool { return errors.Is(err, errDamaged) || errors.Is(err, syscall.EIO) }

// LockDamaged is [Lock] for a recovery. In a voter's directory it accepts damage, and returns the names of the damaged
// files. It replaces a damaged node key and identity in memory, until [DataDir.SaveRepaired]: the key with its copy, or
// else with a new one. Document is nil if that is damaged, or if isUnrelated says that it is not the ledger's. The
// region's keys are not checked.
func LockDamaged(dir string, isUnrelated bool) (d *DataDir, damaged []string, err error) {
	d = &DataDir{Dir: dir}
	if !d.hasRaftLog() {
		d, err = Lock(dir)
		return d, nil, err
	}

	for _, file := range []struct {
		name string
		load func() error
	}{{FileNode, d.loadIdentity}, {FileNodeKey, d.loadNodeKey}, {FileDocument, d.loadDocument}} {
		if err := file.load(); IsDamaged(err) {
			damaged = append(damaged, file.name)
		} else if err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrUnusable, err)
		}
	}

	if isUnrelated {
		d.Document, damaged = nil, append(damaged, FileDocument)
	}
	if region := d.findRegionByKeys(); region != "" && region != d.Identity.Region {
		d.Identity.Version = FormatVersion
		d.Identity.Region = region
		d.Identity.Role = RoleVoter
		damaged = append(damaged, FileNode)
	}
	if d.Identity.Region == "" {
		return nil, nil, fmt.Errorf("%w: %s is damaged, and the keys and %s do not identify the region either. "+
			"Nothing was changed: restore one of them from a copy", ErrUnusable, d.Path(FileNode), FileDocument)
	}

	if d.NodeKey == nil {
		if d.NodeKey, err = d.findReplacementKey(); err != nil {
			return nil, nil, err
		}
	}
	if err := CheckOwner(dir); err != nil {
		return nil, nil, err
	}
	if err := d.takeLock(); err != nil {
		return nil, nil, err
	}

	slices.Sort(damaged)
	return d, slices.Compact(damaged), nil
}

// findReplacementKey returns the copy of the node key if that is intact, and otherwise a new key.
func (d *DataDir) findReplacementKey() (*pci.PrivateKey, error) {
	if key, err := pci.LoadKey(d.Path(keyCopyName(FileNodeKey))); err == nil {
		return key, nil
	}
	return pci.GenerateKey()
}

// findRegionByKeys returns the region of the federation document whose keys the directory has, or "".
func (d *DataDir) findRegionByKeys() string {
	if d.Document == nil {
		return ""
	}

	for _, region := range d.Document.Regions {
		candidate := &DataDir{Dir: d.Dir, Identity: Identity{Region: region.Name}}
		if _, err := candidate.RegionKeys(d.Document); err == nil {
			return region.Name
		}
	}
	return ""
}

// SaveRepaired replaces damaged files, and saves doc. It accepts the names from [LockDamaged] and
// [DataDir.FindRestorableKeys], and [FileVoters].
func (d *DataDir) SaveRepaired(damaged []string, doc *federation.Document) error {
	for _, name := range damaged {
		if err := d.repairFile(name); err != nil {
			return err
		}
	}
	return d.SaveDocument(doc)
}

func (d *DataDir) repairFile(name string) error {
	switch name {
	case FileNodeKey:
		return d.replaceKey(FileNodeKey, d.NodeKey)
	case FileNode:
		return d.saveIdentity()
	case FileVoters:
		return durable.RemoveIfExists(d.Path(name)) // the node derives it again
	case FileDocument:
		return nil // it is always saved
	default:
		return d.copyFile(keyCopyName(name), name)
	}
}

func (d *DataDir) saveIdentity() error {
	identity, err := json.Marshal(d.Identity)
	if err != nil {
		return err
	}
	return durable.Replace(d.Path(FileNode), append(identity, '\n'))
}

func (d *DataDir) hasRaftLog() bool {
	info, err := os.Stat(d.Path(DirRaft))
	return err == nil && info.IsDir()
}
