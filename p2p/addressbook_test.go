package p2p

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAddressBook_PersistsAddresses(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers.json")
	b := OpenAddressBook(path, discardLogger())
	p, q := idOf(t, fsmtest.Key("p")), idOf(t, fsmtest.Key("q"))
	if !b.Confirm(p, addrStrings([]ma.Multiaddr{testAddr(1), testAddr(2)})) || b.Confirm(p, addrStrings([]ma.Multiaddr{testAddr(2)})) || b.Learn(p, addrStrings([]ma.Multiaddr{testAddr(1)})) {
		t.Error("news are not told from what is known")
	}
	if !b.Learn(p, addrStrings([]ma.Multiaddr{testAddr(3), ma.StringCast("/ip4/0.0.0.0/tcp/1"), ma.StringCast("/ip4/1.2.3.4/udp/1")})) {
		t.Error("hearsay was not taken")
	}

	b.Confirm(q, addrStrings([]ma.Multiaddr{testAddr(4)}))
	if _, err := b.Save(); err != nil {
		t.Fatal(err)
	}

	again := OpenAddressBook(path, discardLogger())
	if got := fmt.Sprint(again.Addresses(p)); got != fmt.Sprint([]ma.Multiaddr{testAddr(2), testAddr(1), testAddr(3)}) {
		t.Errorf("addresses %s: want what the peer told last, what it told before, hearsay", got)
	}

	confirmed, hints := again.SplitAddresses(p)
	check.Equal(t, addrStrings(confirmed), []string{testAddr(2).String(), testAddr(1).String()})
	check.Equal(t, addrStrings(hints), []string{testAddr(3).String()})

	if !bytes.Equal(again.encode(), b.encode()) {
		t.Error("it is written otherwise after it was read")
	}
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", st.Mode(), err)
	}

	again.Forget(p)
	if got := again.Peers(); len(got) != 1 || got[0] != q {
		t.Errorf("after forgetting: %v", got)
	}
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*")); len(left) != 1 {
		t.Errorf("files left: %v", left)
	}
}

func TestAddressBook_IsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "peers.json")
		b := OpenAddressBook(path, discardLogger())
		long := func(i, j int) ma.Multiaddr {
			const tail = "/udp/65535/quic-v1"
			host := fmt.Sprintf("n%d-%d.", i, j)
			return ma.StringCast("/dns4/" + host + strings.Repeat("x", AddressBytesMax-len("/dns4/")-len(host)-len(tail)) + tail)
		}

		first, second := idOf(t, fsmtest.Key("0")), idOf(t, fsmtest.Key("1"))
		for i := range BookPeersMax + 1 {
			id := idOf(t, fsmtest.Key(fmt.Sprint(i)))
			addrs := make([]ma.Multiaddr, 0, AddressesMax+hintSlots+1)
			for j := range cap(addrs) {
				addrs = append(addrs, long(i, j))
			}

			if i == BookPeersMax {
				b.Confirm(first, nil) // seen again, so that the second peer is now the oldest
			}

			b.Confirm(id, addrStrings(addrs))
			b.Learn(id, addrStrings(addrs[AddressesMax:]))
			advanceClock(time.Millisecond)
		}

		if n := len(b.Peers()); n != BookPeersMax {
			t.Errorf("%d peers, want %d", n, BookPeersMax)
		}
		if len(b.Addresses(second)) != 0 || len(b.Addresses(first)) != AddressesMax+hintSlots {
			t.Errorf("not the oldest went: second has %d addresses, first %d",
				len(b.Addresses(second)), len(b.Addresses(first)))
		}
		if n := len(b.encode()); n > BookBytesMax {
			t.Errorf("a full book has %d bytes, more than the %d that are read", n, BookBytesMax)
		}

		b.Confirm(first, addrStrings([]ma.Multiaddr{testAddr(1)}))
		if _, err := b.Save(); err != nil {
			t.Fatal(err)
		}
		if n := len(OpenAddressBook(path, discardLogger()).Peers()); n != BookPeersMax {
			t.Errorf("%d of a full book's peers were read", n)
		}

		b.Learn(first, addrStrings([]ma.Multiaddr{testAddr(9)}))
		if got := b.Addresses(first); len(got) != AddressesMax+hintSlots || !got[len(got)-1].Equal(testAddr(9)) || !got[0].Equal(testAddr(1)) {
			t.Errorf("hearsay in a full entry: %v", got)
		}
	})
}

func TestAddressBook_UnusableFile(t *testing.T) {
	id := idOf(t, fsmtest.Key("p"))
	entry := func(fields string) string { return `{"peers":[{` + fields + `}],"v":1}` }
	validFields := fmt.Sprintf(`"id":%q,"addresses":["/ip4/1.2.3.4/tcp/1"],"confirmed":1,"seen_ms":1`, id.String())
	for name, text := range map[string]string{
		"empty":           "",
		"cut off":         entry(validFields)[:40],
		"another version": `{"peers":[],"v":2}`,
		"unknown field":   entry(validFields + `,"x":1`),
		"no identity":     entry(`"id":"x","addresses":[],"confirmed":0,"seen_ms":1`),
		"duplicate field": entry(validFields + `,"seen_ms":1`),
		"too many addresses": entry(fmt.Sprintf(`"id":%q,"confirmed":0,"seen_ms":1,"addresses":[%s"/"]`,
			id.String(), strings.Repeat(`"/",`, AddressesMax+hintSlots))),
		"too many confirmed": entry(strings.Replace(validFields, `"confirmed":1`, `"confirmed":2`, 1)),
		"negative confirmed": entry(strings.Replace(validFields, `"confirmed":1`, `"confirmed":-1`, 1)),
		"too long":           entry(validFields) + strings.Repeat(" ", BookBytesMax),
	} {
		path := filepath.Join(t.TempDir(), "peers.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		var log bytes.Buffer
		b := OpenAddressBook(path, slog.New(slog.NewTextHandler(&log, nil)))
		if len(b.Peers()) != 0 || !strings.Contains(log.String(), "address book is unreadable") {
			t.Errorf("%s: %d peers, logged %q", name, len(b.Peers()), log.String())
		}

		b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(1)}))
		if _, err := b.Save(); err != nil {
			t.Errorf("%s: it could not be written anew: %v", name, err)
		}
		if len(OpenAddressBook(path, discardLogger()).Peers()) != 1 {
			t.Errorf("%s: what was written anew does not read", name)
		}
	}

	b := OpenAddressBook(filepath.Join(t.TempDir(), "missing", "peers.json"), discardLogger())
	b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(1)}))
	if _, err := b.Save(); err == nil {
		t.Error("written into a directory that is not there")
	}
	if !b.dirty {
		t.Error("what could not be written counts as written")
	}
	if _, err := OpenAddressBook("", discardLogger()).Save(); err != nil {
		t.Errorf("a book without a file: %v", err)
	}
}

// TestAddressBook_SurvivesInterruptedWrite checks that an interrupted write keeps the old book intact.
func TestAddressBook_SurvivesInterruptedWrite(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers.json")
	b := OpenAddressBook(path, discardLogger())
	id := idOf(t, fsmtest.Key("p"))
	b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(1)}))
	if _, err := b.Save(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path+".new", []byte(`{"peers":[{"addr`), 0o600); err != nil {
		t.Fatal(err)
	}

	b = OpenAddressBook(path, discardLogger())
	if len(b.Peers()) != 1 {
		t.Fatal("the old book is gone")
	}

	b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(2)}))
	if _, err := b.Save(); err != nil {
		t.Fatal(err)
	}
	if got := OpenAddressBook(path, discardLogger()).Addresses(id); len(got) != 2 {
		t.Errorf("after the next write: %v", got)
	}
}

func TestAddressBook_Properties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := OpenAddressBook("", discardLogger())
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			p := peer.ID(fmt.Sprint(rapid.IntRange(0, 3).Draw(t, "peer")))
			var addrs []ma.Multiaddr
			for _, n := range rapid.SliceOfN(rapid.IntRange(0, 12), 0, 10).Draw(t, "addresses") {
				addrs = append(addrs, testAddr(n))
			}

			before := b.Addresses(p)
			isConfirmed := rapid.Bool().Draw(t, "told")
			confirmable := parseDialable(b.confirmedAddresses(p))
			var hasNew bool
			if isConfirmed {
				confirmable = append(confirmable, addrs...)
				hasNew = b.Confirm(p, addrStrings(addrs))
			} else {
				hasNew = b.Learn(p, addrStrings(addrs))
			}

			if kept := b.confirmedAddresses(p); !isConfirmed && len(kept) != len(confirmable) {
				t.Fatalf("hints changed the confirmed addresses from %v to %v", confirmable, kept)
			}
			for _, a := range parseDialable(b.confirmedAddresses(p)) {
				if !ma.Contains(confirmable, a) {
					t.Fatalf("the hint %v has become confirmed", a)
				}
			}

			after := b.Addresses(p)
			if len(after) > AddressesMax+hintSlots {
				t.Fatalf("%d addresses", len(after))
			}

			grew := false
			for i, a := range after {
				grew = grew || !ma.Contains(before, a)
				if ma.Contains(after[:i], a) {
					t.Fatalf("%v twice", a)
				}
				if !ma.Contains(before, a) && !ma.Contains(addrs, a) {
					t.Fatalf("%v from nowhere", a)
				}
			}

			if hasNew != grew {
				t.Fatalf("news %v, grew %v: %v to %v", hasNew, grew, before, after)
			}
			if isConfirmed && len(addrs) > 0 && !after[0].Equal(addrs[0]) {
				t.Fatalf("told %v, first is %v", addrs, after[0])
			}
		}
	})
}

func FuzzBook(f *testing.F) {
	b := OpenAddressBook("", discardLogger())
	id := PeerID(fsmtest.Key("p").Public())
	b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(1)}))
	f.Add(b.encode())
	f.Add([]byte(`{"peers":[],"v":1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		b := OpenAddressBook("", discardLogger())
		if b.parse(text) != nil {
			return
		}
		again := OpenAddressBook("", discardLogger())
		if err := again.parse(b.encode()); err != nil || !bytes.Equal(again.encode(), b.encode()) {
			t.Fatalf("what was read does not read back: %v", err)
		}
	})
}

// Addresses that a peer sent itself must not be replaced by those that another peer sent.
func TestAddressBook_LearnKeepsConfirmedAddresses(t *testing.T) {
	b := OpenAddressBook("", discardLogger())
	id := idOf(t, fsmtest.Key("moved"))
	b.Confirm(id, addrStrings([]ma.Multiaddr{testAddr(1)})) // sent by the peer itself, or used to reach it
	lies := make([]ma.Multiaddr, 0, AddressesMax)
	for i := range AddressesMax {
		lies = append(lies, testAddr(100+i))
	}

	b.Learn(id, addrStrings(lies))
	if got := b.Addresses(id); !slices.ContainsFunc(got, testAddr(1).Equal) {
		t.Errorf("the peer's own address is gone; left are %v", got)
	}
}
