package node

import (
	"errors"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// keyring provides the region's private keys, and enforces when this node may sign with them.
type keyring struct {
	dataDir  *datadir.DataDir
	document func() *federation.Document
	voter    *voter
}

// regionKeys returns the region's keys under the current federation document. It does not check whether the region has
// lost entries; see [keyring.attestationKeys].
func (k *keyring) regionKeys() (voters.RegionKeys, error) { return k.dataDir.RegionKeys(k.document()) }

// logKey returns the region's log key, for signing the voter history. That stays allowed after the region has lost
// entries, so that operators can reach it. It implements [discover.Source.LogKey].
func (k *keyring) logKey() (pci.Signer, error) {
	// A read replica's ledger may have come from a dishonest peer, so it must not vouch for it.
	if !k.voter.runsRaft() {
		return nil, errors.New("a read replica cannot sign for its region")
	}
	keys, err := k.regionKeys()
	return keys.Log, err
}

// cosignKey is [keyring.cosignKeyFor] the current federation document.
func (k *keyring) cosignKey() (pci.Signer, error) { return k.cosignKeyFor(k.document()) }

// cosignKeyFor returns the region's cosign key under a federation document. It fails unless [voter.checkMaySign] allows
// signing.
func (k *keyring) cosignKeyFor(d *federation.Document) (pci.Signer, error) {
	if err := k.voter.checkMaySign(); err != nil {
		return nil, err
	}

	keys, err := k.dataDir.RegionKeys(d)
	return keys.Cosign, err
}

// attestationKeys returns the keys that sign checkpoints and votes. While [voter.checkMaySign] forbids signing, the
// error matches [attest.ErrUnsigned], so that attestation tries again later.
func (k *keyring) attestationKeys() (voters.RegionKeys, error) {
	if err := k.voter.checkMaySign(); err != nil {
		return voters.RegionKeys{}, errors.Join(attest.ErrUnsigned, err)
	}
	return k.regionKeys()
}
