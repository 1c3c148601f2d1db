package region

import (
	"bytes"
	"testing"

	"github.com/hashicorp/raft"
)

func newTestPointer() *snapshotPointer {
	return &snapshotPointer{
		Index:              9,
		Term:               2,
		ConfigurationIndex: 3,
		Applied:            8,
		StateBytes:         77,
		Configuration: raft.Configuration{
			Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: raft.Nonvoter}},
		},
	}
}

func TestSnapshotPointer_RejectsInvalidEncoding(t *testing.T) {
	good, err := newTestPointer().encode()
	if err != nil {
		t.Fatal(err)
	}

	p, err := decodePointer(good)
	if err != nil || p.Index != 9 || p.Applied != 8 || len(p.Configuration.Servers) != 2 || p.Configuration.Servers[1].Suffrage != raft.Nonvoter {
		t.Errorf("decodePointer = %+v, %v; want index 9, applied 8, and a non-voter as the second of 2 servers", p, err)
	}

	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if _, err := decodePointer(bad); err == nil {
			t.Errorf("a pointer with byte %d changed was taken", i)
		}
	}

	for name, change := range map[string]func(*snapshotPointer){
		"no index":                func(p *snapshotPointer) { p.Index = 0 },
		"state beyond it":         func(p *snapshotPointer) { p.Applied = 10 },
		"no servers":              func(p *snapshotPointer) { p.Configuration.Servers = nil },
		"a later configuration":   func(p *snapshotPointer) { p.ConfigurationIndex = 10 },
		"a server without a name": func(p *snapshotPointer) { p.Configuration.Servers[0].ID = "" },
	} {
		p := newTestPointer()
		change(p)
		b, err := p.encode()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := decodePointer(b); err == nil {
			t.Errorf("%s: it was taken", name)
		}
	}
}

func FuzzPointer(f *testing.F) {
	good, err := newTestPointer().encode()
	if err != nil {
		f.Fatal(err)
	}

	f.Add(good)
	f.Add(good[:len(good)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := decodePointer(b)
		if err != nil {
			return
		}
		again, err := p.encode()
		if err != nil || !bytes.Equal(again, b) {
			t.Errorf("%x became %x (%v)", b, again, err)
		}
	})
}
