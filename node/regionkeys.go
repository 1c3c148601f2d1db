package node

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/bizra/bizra/consensus/link"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
)

// KeyFile returns the name of a region's key file. It is region-log.key for the region's first key, and region-log-2.key for a key that it
// has had since version 2 of the federation document.
func KeyFile(name string, since int64) string {
	if since == 0 {
		return name
	}
	return fmt.Sprintf("%s-%d.key", strings.TrimSuffix(name, ".key"), since)
}

// regionKeys returns the keys of the region in a federation document. The error matches [fs.ErrNotExist] if the home does not have them.
func (h *Home) regionKeys(r *federation.Region) (link.RegionKeys, error) {
	h.keysMu.Lock()
	defer h.keysMu.Unlock()
	for _, k := range []struct {
		key  *pci.Signer
		name string
		want federation.Key
	}{{&h.Keys.Log, FileLogKey, r.LogKey}, {&h.Keys.Cosign, FileCosignKey, r.CosignKey}} {
		if *k.key != nil && (*k.key).Public() == k.want {
			continue
		}
		path := h.Path(KeyFile(k.name, r.KeysSince()))
		key, err := keyfile.Open(path, nil)
		if errors.Is(err, fs.ErrNotExist) {
			return h.Keys, fmt.Errorf("a voter needs %s (%w): copy it from the home of another voter, or from the folder in which `bizra federation amend --new-keys` wrote it", path, fs.ErrNotExist)
		}
		if err != nil {
			return h.Keys, err
		}
		if key.Public() != k.want {
			return h.Keys, fmt.Errorf("%s is not the key of region %q in the federation document", path, r.Name)
		}
		*k.key = key
	}
	return h.Keys, nil
}

func (n *Node) regionKeys() (link.RegionKeys, error) {
	r, err := n.ownRegion()
	if err != nil {
		return link.RegionKeys{}, err
	}
	return n.home.regionKeys(r)
}

func (n *Node) cosignKey() (pci.Signer, error) {
	keys, err := n.regionKeys()
	return keys.Cosign, err
}

// keysInAgent reports whether an SSH agent holds a key of the region.
func (n *Node) keysInAgent() bool {
	keys, err := n.regionKeys()
	if err != nil {
		return false
	}
	_, log := keys.Log.(*pci.PrivateKey)
	_, cosign := keys.Cosign.(*pci.PrivateKey)
	return !log || !cosign
}

// checkAgent returns an error if an SSH agent should hold a key of the region but does not have it now.
func checkAgent(keys link.RegionKeys) error {
	return cmp.Or(keyfile.Check(keys.Log), keyfile.Check(keys.Cosign))
}

// ownRegionKeys returns the region's keys if this home has them, for a node that becomes a voter.
func (n *Node) ownRegionKeys() (link.RegionKeys, error) {
	keys, err := n.regionKeys()
	if errors.Is(err, fs.ErrNotExist) {
		return link.RegionKeys{}, nil
	}
	return keys, cmp.Or(err, checkAgent(keys))
}

func (n *Node) ownRegion() (*federation.Region, error) {
	r, ok := n.Document().Region(n.home.Identity.Region)
	if !ok {
		return nil, fmt.Errorf("the federation document has no region %q", n.home.Identity.Region)
	}
	return r, nil
}

// saveRegionKeys writes the region's keys that the leader has sent.
func (n *Node) saveRegionKeys(keys link.RegionKeys) error {
	r, err := n.ownRegion()
	if err != nil {
		return err
	}
	for name, key := range map[string]pci.Signer{FileLogKey: keys.Log, FileCosignKey: keys.Cosign} {
		path := n.home.Path(KeyFile(name, r.KeysSince()))
		was, err := keyfile.Open(path, nil)
		if err == nil && was.Public() == key.Public() {
			continue
		}
		if err == nil {
			return fmt.Errorf("%s has another key than the region: move the file away", path)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := keyfile.Save(key, path); err != nil {
			return err
		}
	}
	_, err = n.home.regionKeys(r)
	return err
}
