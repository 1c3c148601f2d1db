package node

import (
	"errors"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// keyring gives out the region's private keys, unless this node must not sign with them.
type keyring struct {
	dataDir  *datadir.DataDir
	document func() *federation.Document
	voter    *voter
}

func (k *keyring) regionKeys() (voters.RegionKeys, error) { return k.dataDir.RegionKeys(k.document()) }

// logKey implements [discover.Source.LogKey].
func (k *keyring) logKey() (pci.Signer, error) {
	if !k.voter.runsRaft() {
		return nil, errors.New("a read replica cannot sign for its region")
	}
	keys, err := k.regionKeys()
	return keys.Log, err
}

func (k *keyring) cosignKey() (pci.Signer, error) { return k.cosignKeyFor(k.document()) }

func (k *keyring) cosignKeyFor(d *federation.Document) (pci.Signer, error) {
	if err := k.voter.checkMaySign(); err != nil {
		return nil, err
	}

	keys, err := k.dataDir.RegionKeys(d)
	return keys.Cosign, err
}

// attestationKeys returns the keys for checkpoints and votes, while the region may sign them.
func (k *keyring) attestationKeys() (voters.RegionKeys, error) {
	if err := k.voter.checkMaySign(); err != nil {
		return voters.RegionKeys{}, errors.Join(attest.ErrUnsigned, err)
	}
	return k.regionKeys()
}
