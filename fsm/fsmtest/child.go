package fsmtest

import (
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// Child is a federation without nodes that creates valid anchors. All its regions have the same ledger, of any size.
type Child struct {
	*Federation
	Name     string           // under which it is registered
	Ledger   Sparse           // its entries
	Anchored map[string]int64 // by region: the size in its last anchor
	senders  map[string]*Sender
}

// NewChild creates a child with three voters in each region. Its keys derive from the name, which is also that of its
// federation.
func NewChild(name string, regions int, change ...func(*federation.Document)) *Child {
	setName := func(d *federation.Document) { d.Name = name }
	return AsChild(name, NewSeeded(name+"/", regions, 3, append([]func(*federation.Document){setName}, change...)...))
}

// AsChild returns a child with the keys of a federation.
func AsChild(name string, f *Federation) *Child {
	return &Child{
		Federation: f,
		Name:       name,
		Ledger:     Sparse{},
		Anchored:   map[string]int64{},
		senders:    map[string]*Sender{},
	}
}

// Register returns the proof with which an operator of the parent's region registers the child.
func (c *Child) Register(operator *Sender, parentRegion string) *pci.Envelope {
	data, err := entry.RegisterChildData(parentRegion, c.Name, c.Document)
	must(err)
	return operator.Sign(action.ChildRegister, data, "")
}

// Sender returns the signer of a region's proofs to a parent.
func (c *Child) Sender(region string, parent *federation.Document, nowMillis int64) *Sender {
	s := c.senders[region]
	if s == nil {
		s = &Sender{AgentType: pci.AgentSAT}
		s.Follow(parent)
		c.senders[region] = s
	}

	s.Key = c.Cosign[region]
	s.AgentID = entry.ChildAgent(c.Name, region)
	s.NowMillis = nowMillis
	return s
}

// Anchor returns the next anchor of a region, for a region of the parent. The ledger has about a million entries at
// first, and grows by 1,657 each time.
func (c *Child) Anchor(region string, parent *federation.Document, parentRegion string, nowMillis int64) *pci.Envelope {
	last := c.Anchored[region]
	size := max(last, 1_000_000) + 1657
	c.Anchored[region] = size

	cert := c.Certificate(region, size, c.Ledger.Root(size), nowMillis)
	data := entry.AnchorData(parentRegion, c.Name, cert, c.Ledger.Consistency(last, size))
	return c.Sender(region, parent, nowMillis).Sign(action.ChildAnchor, data, "")
}

// Certificate returns a certificate for a region's ledger, signed by a quorum.
func (f *Federation) Certificate(region string, size int64, root merkle.Hash, nowMillis int64) []byte {
	d := f.Document
	c := &checkpoint.Checkpoint{
		OriginLine:     d.OriginLine(region),
		Size:           size,
		Root:           root,
		TimeMillis:     nowMillis,
		Document:       d.Version,
		DocumentDigest: d.Digest(),
	}

	note, err := checkpoint.Sign(c, f.LogKeys[region])
	must(err)
	others := slices.DeleteFunc(d.RegionNames(), func(name string) bool { return name == region })
	for _, name := range others[:federation.Quorum(len(d.Regions))-1] {
		withGeneration := strings.TrimPrefix(d.OriginLine(name), d.Name+"/")
		line, err := certificate.Cosign(c.Body(), withGeneration, f.Cosign[name], max(nowMillis/1000, 1))
		must(err)
		note = append(note, line...)
	}

	return note
}

// Sparse is an endless ledger whose entries are empty, except for those in the map. Its hashes are cheap to compute,
// because empty subtrees of one height are equal.
type Sparse map[int64][]byte

// ReadHashes implements [tlog.HashReader].
func (s Sparse) ReadHashes(indexes []int64) (hashes []merkle.Hash, _ error) {
	set := slices.Sorted(maps.Keys(s))
	empty := []merkle.Hash{merkle.LeafHash(nil)}
	var hash func(level int, n int64) merkle.Hash
	hash = func(level int, n int64) merkle.Hash {
		// Subtree n of a level covers the entries whose index>>level is n.
		first, _ := slices.BinarySearch(set, n<<level)
		isEmpty := first == len(set) || set[first]>>level != n
		if isEmpty {
			for top := len(empty) - 1; top < level; top++ {
				empty = append(empty, tlog.NodeHash(empty[top], empty[top]))
			}
			return empty[level]
		}
		if level == 0 {
			return merkle.LeafHash(s[n])
		}
		return tlog.NodeHash(hash(level-1, 2*n), hash(level-1, 2*n+1))
	}

	for _, index := range indexes {
		hashes = append(hashes, hash(tlog.SplitStoredHashIndex(index)))
	}
	return hashes, nil
}

// Root returns the Merkle root of the first size entries.
func (s Sparse) Root(size int64) merkle.Hash {
	root, err := tlog.TreeHash(size, s)
	must(err)
	return root
}

// Inclusion returns the audit path of an entry.
func (s Sparse) Inclusion(index, size int64) []merkle.Hash {
	path, err := tlog.ProveRecord(size, index, s)
	must(err)
	return path
}

// Consistency returns the proof that the ledger grew from one size to another. It is empty if from is 0.
func (s Sparse) Consistency(from, to int64) []merkle.Hash {
	if from == 0 {
		return nil
	}
	proof, err := tlog.ProveTree(to, from, s)
	must(err)
	return proof
}
