package discover

import (
	"errors"
	"maps"
	"slices"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/p2p"
)

// pageBytes is the size at which a response takes no further change.
const pageBytes = 256 << 10

type response struct {
	Changes []change `cbor:"1,keyasint,omitempty"`
	Next    int64    `cbor:"2,keyasint"` // index of the first entry that the caller has not seen
	More    bool     `cbor:"3,keyasint,omitempty"`
	Voters  []hint   `cbor:"4,keyasint,omitempty"`
}

// hint says where a voter listens.
type hint struct {
	Node      []byte   `cbor:"1,keyasint" json:"node"` // its key
	Addresses []string `cbor:"2,keyasint" json:"addresses"`
}

// Source answers a [Finder]. read calls a function with the node's state.
func Source(read func(func(*fsm.View) error) error) p2p.VoterSource {
	return func(from int64, addresses func(peer.ID) []string) ([]byte, error) {
		res := &response{}
		err := read(func(v *fsm.View) error {
			voters, err := v.Voters()
			for _, voter := range voters {
				res.Voters = append(res.Voters, hint{
					voter.NodeKey[:], slices.Concat(addresses(p2p.PeerID(voter.NodeKey)), voter.Addresses),
				})
			}
			return errors.Join(err, res.fill(v, max(from, 0)))
		})
		if err != nil && !errors.Is(err, fsm.ErrNoState) { // the bootstrap voters of a new region are in the document
			return nil, err
		}
		return cbor.Marshal(res)
	}
}

// fill adds one page of changes.
func (res *response) fill(v *fsm.View, from int64) error {
	changes, err := documentsFrom(v, from)
	if err != nil {
		return err
	}

	indexes, err := v.VoterChanges()
	if err != nil {
		return err
	}

	for _, index := range indexes {
		if _, has := changes[index]; has || index < from {
			continue
		}
		e, err := v.Entry(index)
		if err != nil {
			return err
		}
		if e.Envelope != nil {
			changes[index] = change{Proofs: [][]byte{e.Envelope.Canonical()}}
		}
	}

	size := 0
	res.Next = from
	for _, index := range slices.Sorted(maps.Keys(changes)) {
		res.More = size >= pageBytes
		if res.More {
			break
		}
		res.Changes = append(res.Changes, changes[index])
		res.Next = index + 1
		size += changes[index].size()
	}

	return nil
}

// documentsFrom returns the documents that came in force at an index or later, by index, with the operators' proofs
// that name them.
func documentsFrom(v *fsm.View, from int64) (map[int64]change, error) {
	changes := map[int64]change{}
	proofs := map[[32]byte][][]byte{}
	if _, _, found, err := v.NextDocument(from); err != nil || !found {
		return changes, err
	}

	for next, size := int64(0), 0; ; {
		index, digest, found, err := v.NextDocument(next)
		if err != nil || !found {
			return changes, err
		}

		next = index + 1
		e, err := v.Entry(index)
		if err != nil {
			return nil, err
		}
		if e.Envelope != nil && len(proofs[digest]) < federation.OperatorsMax {
			proofs[digest] = append(proofs[digest], e.Envelope.Canonical())
		}
		if _, inForce := e.PutsInForce(); inForce && index >= from {
			text, err := v.DocumentText(digest)
			if err != nil {
				return nil, err
			}
			changes[index] = change{proofs[digest], slices.Clone(text)}
			if size >= pageBytes { // the page is full, and this change shows that there are more
				return changes, nil
			}
			size += len(text)
		}
	}
}
