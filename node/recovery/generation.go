package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// Readmission creates the next version of a federation document, in which a region returns after it lied or was
// recovered. The region continues the ledger of this data directory's voter and keeps the given entries. addresses are
// those of this voter for other regions. If there are none, those in the document stay.
func Readmission(
	h *datadir.DataDir, inForce *federation.Document, keeps federation.LedgerPrefix, addresses []string,
) (*federation.Document, error) {
	if !h.Votes() {
		return nil, fmt.Errorf("%s is the home of a member: use that of a voter. If the region has none left, "+
			"run `bizra region recover` first",
			h.Dir)
	}

	next, err := nextGeneration(h, inForce)
	if err != nil {
		return nil, err
	}

	own, _ := next.Region(h.Identity.Region)
	self := federation.Voter{Name: h.Identity.Name, NodeKey: h.NodeKey.Public(), Addresses: addresses}
	for _, v := range own.Voters {
		if v.NodeKey == self.NodeKey && len(addresses) == 0 {
			self.Addresses = v.Addresses
		}
	}

	own.Keeps = keeps
	own.Voters = []federation.Voter{self}
	if err := cmp.Or(next.Check(), inForce.CheckSuccessor(next)); err != nil {
		return nil, err
	}
	return next, nil
}

// nextGeneration creates the next version of a federation document, in which the data directory's region continues its
// ledger as its next generation. It saves the region's new keys in the data directory. They are used as soon as the
// document is in force.
func nextGeneration(h *datadir.DataDir, was *federation.Document) (*federation.Document, error) {
	next := was.Next()
	own, ok := next.Region(h.Identity.Region)
	if !ok {
		return nil, fmt.Errorf("region %s is no longer part of the federation: add it with `bizra invite region`",
			h.Identity.Region)
	}

	own.Generation = next.Version
	own.Keeps = federation.LedgerPrefix{}
	own.FormerLogKeys = nil
	for name, public := range map[string]*federation.Key{
		datadir.FileLogKey:    &own.LogKey,
		datadir.FileCosignKey: &own.CosignKey,
	} {
		path := h.Path(datadir.KeyFile(name, own.Generation))
		key, err := keyfile.Open(path, nil) // exists after an earlier attempt, or if the operator has created it
		if errors.Is(err, fs.ErrNotExist) {
			key, err = newKey(path)
		}
		if err != nil {
			return nil, err
		}
		*public = key.Public()
	}

	if err := next.Check(); err != nil {
		return nil, err
	}
	return next, nil
}

func newKey(path string) (pci.Signer, error) {
	key, err := pci.GenerateKey()
	if err == nil {
		err = key.Save(path)
	}
	return key, err
}

// KeptEntries returns the entries that a region keeps in a [Readmission], from the status of its voter.
func KeptEntries(status *wire.Status) (federation.LedgerPrefix, error) {
	// The other regions have the same certified entries. After those, they may have copied different ones
	// from another voter or from a Byzantine node.
	keeps := federation.LedgerPrefix{Entries: status.Attestation.Attested}
	root := status.Attestation.Root
	if keeps.Entries == 0 {
		keeps.Entries = status.Ledger.Size
		root = status.Ledger.Root
	}
	if !pci.DecodeHex(keeps.Root[:], root) {
		return keeps, fmt.Errorf("the node sent an invalid root for the first %d entries of its ledger: %q",
			keeps.Entries, root)
	}
	return keeps, nil
}
