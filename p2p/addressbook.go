package p2p

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
)

// Limits of the address book.
const (
	BookPeersMax  = ReplicaCacheMax + 1024 // a voter stores all read replicas, and the voters of all regions
	BookBytesMax  = BookPeersMax * (4 << 10)
	bookVersion   = 1
	bookDepthMax  = 5
	peerIDTextMax = 128

	hintSlots = AddressesMax / 2 // always open to new hints, even beside AddressesMax confirmed addresses
)

// AddressBook stores the known addresses of nodes, and can persist them in a file. An address is a hint if only a
// third node has named it, and otherwise confirmed. In both cases, the peer proves its identity when it connects. The
// methods are safe for concurrent use.
type AddressBook struct {
	path string // "" keeps the book in memory

	saveMu sync.Mutex // held while the file is written; acquire it before mu

	mu    sync.Mutex
	peers map[peer.ID]bookEntry
	dirty bool
}

type bookEntry struct {
	addresses []string  // best first, at most AddressesMax + hintSlots
	confirmed int       // the number of leading addresses that are confirmed
	lastSeen  time.Time // when the peer was last connected, or mentioned by another node
}

// OpenAddressBook reads the book from a file, or creates one in memory if path is "". If the file is missing or
// damaged, the book starts empty: nodes can find each other without it.
func OpenAddressBook(path string, logger *slog.Logger) *AddressBook {
	b := &AddressBook{path: path, peers: make(map[peer.ID]bookEntry)}
	if path == "" {
		return b
	}
	if err := b.load(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Warn("address book is unreadable; starting with an empty one", "path", path, "error", err)
		clear(b.peers)
	}
	return b
}

// load reads the book's file, up to its size limit, and adds the peers in it.
func (b *AddressBook) load() error {
	f, err := os.Open(b.path)
	if err != nil {
		return err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, BookBytesMax+1))
	if err != nil {
		return err
	}
	if len(data) > BookBytesMax {
		return fmt.Errorf("the file exceeds the limit of %d bytes", BookBytesMax)
	}
	return b.parse(data)
}

// bookPeer is an entry in the file.
type bookPeer struct {
	id         string
	addresses  []string
	confirmed  int64
	seenMillis int64
}

func (p *bookPeer) fields(m *pci.Fields) {
	m.Texts("addresses", &p.addresses, AddressesMax+hintSlots, AddressBytesMax)
	m.Int("confirmed", &p.confirmed)
	m.Text("id", &p.id, peerIDTextMax)
	m.Int("seen_ms", &p.seenMillis)
}

// bookFields describes the top-level fields of the file, for both encoding and decoding.
func bookFields(m *pci.Fields, peers *[]bookPeer) {
	pci.List(m, "peers", peers, BookPeersMax, (*bookPeer).fields)
	version := int64(bookVersion)
	m.Int("v", &version)
	if version != bookVersion {
		m.Failf("address book version %d is not supported; this binary supports version %d", version, bookVersion)
	}
}

// parse adds the peers in the content of a file to the book.
func (b *AddressBook) parse(data []byte) error {
	v, err := pci.Parse(data, pci.Limits{BytesMax: BookBytesMax, DepthMax: bookDepthMax})
	if err != nil {
		return err
	}

	var peers []bookPeer
	o := pci.ReadObject(v)
	o.Read(func(m *pci.Fields) { bookFields(m, &peers) })
	if err := o.Done(); err != nil {
		return err
	}

	for _, p := range peers {
		id, err := ParseNode(p.id)
		if err != nil {
			return err
		}

		addresses := addrStrings(parseDialable(p.addresses))
		if p.confirmed < 0 || p.confirmed > int64(min(len(addresses), AddressesMax)) {
			return fmt.Errorf("%v has %d confirmed addresses out of %d", id, p.confirmed, len(addresses))
		}
		b.peers[id] = bookEntry{addresses, int(p.confirmed), time.UnixMilli(p.seenMillis)}
	}

	return nil
}

// encode returns the content of the file, and marks the book as saved.
func (b *AddressBook) encode() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	var peers []bookPeer
	for _, id := range slices.Sorted(maps.Keys(b.peers)) {
		e := b.peers[id]
		peers = append(peers, bookPeer{id.String(), e.addresses, int64(e.confirmed), e.lastSeen.UnixMilli()})
	}
	b.dirty = false
	return pci.AppendObject(nil, func(m *pci.Fields) { bookFields(m, &peers) })
}

// Save writes the file atomically and syncs it. It does nothing if there is no file or nothing has changed. wrote
// reports whether it attempted a write, even one that failed.
func (b *AddressBook) Save() (wrote bool, err error) {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()

	b.mu.Lock()
	nothingToWrite := b.path == "" || !b.dirty
	b.mu.Unlock()
	if nothingToWrite {
		return false, nil
	}
	if err := durable.Replace(b.path, b.encode()); err != nil {
		// encode has cleared the flag. Set it again, so that the next call retries.
		b.mu.Lock()
		b.dirty = true
		b.mu.Unlock()
		return true, fmt.Errorf("write address book: %w", err)
	}

	return true, nil
}

// Learn appends addresses of p that a third node has reported, and reports whether any of them is new. If the book is
// full, it evicts the least recently seen peer.
func (b *AddressBook) Learn(p peer.ID, addresses []string) (hasNew bool) {
	return b.updateAddresses(p, func(known []string, confirmed int) ([]string, int) {
		unknown := slices.DeleteFunc(filterDialable(addresses, known), func(a string) bool {
			return slices.Contains(known, a)
		})

		// A third node must not push out confirmed addresses, or all earlier hints.
		reserved := max(confirmed, min(len(known), AddressesMax-hintSlots))
		limit := max(AddressesMax, reserved+hintSlots)
		added := min(len(unknown), limit-reserved)
		kept := min(len(known), limit-added)
		return slices.Concat(known[:kept], unknown[:added]), confirmed
	})
}

// Confirm stores addresses that p has sent itself, or that a dial of a trusted address has reached, ahead of all
// others. It reports whether any of them is new.
func (b *AddressBook) Confirm(p peer.ID, addresses []string) (hasNew bool) {
	return b.updateAddresses(p, func(known []string, confirmed int) ([]string, int) {
		leading := filterDialable(slices.Concat(addresses, known[:confirmed]), known)
		isLeading := func(a string) bool { return slices.Contains(leading, a) }
		hints := slices.DeleteFunc(slices.Clone(known[confirmed:]), isLeading)

		kept := min(len(hints), max(AddressesMax-len(leading), hintSlots))
		return slices.Concat(leading, hints[:kept]), len(leading)
	})
}

// confirmSent confirms the addresses that p has sent, and reports whether any is new. ranked is the result of
// [sortObservedFirst] for them. Its dialed addresses may be hints that lead through a proxy, so they stay hints.
func (b *AddressBook) confirmSent(p peer.ID, sent, ranked []string) (hasNew bool) {
	confirmed := b.confirmedAddresses(p)
	isHint := func(a string) bool { return !slices.Contains(sent, a) && !slices.Contains(confirmed, a) }

	hasNew = b.Confirm(p, slices.DeleteFunc(slices.Clone(ranked), isHint))
	b.Learn(p, ranked)
	return hasNew
}

// updateAddresses replaces a peer's addresses, and the number of confirmed ones, with the results of update. It marks
// the peer as seen, and reports whether any address is new.
func (b *AddressBook) updateAddresses(
	p peer.ID, update func(known []string, confirmed int) ([]string, int),
) (hasNew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	known, exists := b.peers[p]
	merged, confirmed := update(known.addresses, known.confirmed)
	if len(merged) == 0 && !exists {
		return false
	}

	e := b.entryOrMakeRoom(p)
	b.dirty = b.dirty || confirmed != e.confirmed || !slices.Equal(merged, e.addresses)
	hasNew = slices.ContainsFunc(merged, func(a string) bool { return !slices.Contains(e.addresses, a) })
	e.addresses = merged
	e.confirmed = confirmed
	e.lastSeen = time.Now()
	b.peers[p] = e
	return hasNew
}

// entryOrMakeRoom returns a peer's entry, or an empty one for a new peer. If the book has no room for a new peer, it
// evicts the least recently seen one. The caller must hold mu.
func (b *AddressBook) entryOrMakeRoom(p peer.ID) bookEntry {
	e, ok := b.peers[p]
	if ok || len(b.peers) < BookPeersMax {
		return e
	}
	delete(b.peers, slices.MinFunc(slices.Collect(maps.Keys(b.peers)), func(x, y peer.ID) int {
		return cmp.Or(b.peers[x].lastSeen.Compare(b.peers[y].lastSeen), cmp.Compare(x, y))
	}))
	return e
}

// Forget removes a peer.
func (b *AddressBook) Forget(p peer.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.peers[p]; ok {
		delete(b.peers, p)
		b.dirty = true
	}
}

// Addresses returns the known addresses of a peer, best first.
func (b *AddressBook) Addresses(p peer.ID) []ma.Multiaddr { return parseDialable(b.addressStrings(p)) }

// addressStrings is like [AddressBook.Addresses], but returns the stored strings. The caller must not modify them.
func (b *AddressBook) addressStrings(p peer.ID) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.peers[p].addresses
}

// confirmedAddresses is like [AddressBook.addressStrings], but omits the hints.
func (b *AddressBook) confirmedAddresses(p peer.ID) []string {
	b.mu.Lock()
	defer b.mu.Unlock()

	e := b.peers[p]
	return e.addresses[:e.confirmed]
}

// SplitAddresses returns the confirmed addresses of a peer and its hints. Dial them separately, because false hints
// could keep libp2p from dialing the confirmed addresses.
func (b *AddressBook) SplitAddresses(p peer.ID) (confirmed, hints []ma.Multiaddr) {
	b.mu.Lock()
	defer b.mu.Unlock()

	e := b.peers[p]
	return parseDialable(e.addresses[:e.confirmed]), parseDialable(e.addresses[e.confirmed:])
}

// Peers returns all peers in the book, sorted.
func (b *AddressBook) Peers() []peer.ID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.peers))
}
