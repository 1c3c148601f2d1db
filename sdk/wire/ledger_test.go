package wire_test

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
)

func TestInclusion_Verify(t *testing.T) {
	var hashes []tlog.Hash
	reader := tlog.HashReaderFunc(func(indexes []int64) ([]tlog.Hash, error) {
		out := make([]tlog.Hash, len(indexes))
		for i, at := range indexes {
			out[i] = hashes[at]
		}
		return out, nil
	})

	const size = 21
	for i := range int64(size) {
		h, err := tlog.StoredHashes(i, []byte(fmt.Sprint("entry ", i)), reader)
		if err != nil {
			t.Fatal(err)
		}
		hashes = append(hashes, h...)
	}

	root, err := tlog.TreeHash(size, reader)
	if err != nil {
		t.Fatal(err)
	}

	for i := range int64(size) {
		path, err := tlog.ProveRecord(size, i, reader)
		if err != nil {
			t.Fatal(err)
		}

		leaf := merkle.LeafHash([]byte(fmt.Sprint("entry ", i)))
		p := wire.Inclusion{
			Index:    i,
			Size:     size,
			Root:     fmt.Sprintf("%x", root[:]),
			LeafHash: fmt.Sprintf("%x", leaf[:]),
		}

		for _, h := range path {
			p.Path = append(p.Path, fmt.Sprintf("%x", h[:]))
		}

		if err := p.Verify(); err != nil {
			t.Errorf("leaf %d: %v", i, err)
		}

		for name, corrupt := range map[string]func(p *wire.Inclusion){
			"another leaf":  func(p *wire.Inclusion) { p.LeafHash = p.Root },
			"another index": func(p *wire.Inclusion) { p.Index = (p.Index + 1) % size },
			"beyond":        func(p *wire.Inclusion) { p.Index = size },
			"negative":      func(p *wire.Inclusion) { p.Index = -1 },
			"another root":  func(p *wire.Inclusion) { p.Root = p.LeafHash },
			"path too long": func(p *wire.Inclusion) { p.Path = append(p.Path, p.Root) },
			"endless path":  func(p *wire.Inclusion) { p.Path = make([]string, 1000) },
			"no hash":       func(p *wire.Inclusion) { p.Root = p.Root[:63] },
			"capitals":      func(p *wire.Inclusion) { p.Root = strings.ToUpper(p.Root) },
			"no digits":     func(p *wire.Inclusion) { p.Root = strings.Repeat("g", 64) },
		} {
			q := p
			q.Path = append([]string(nil), p.Path...)
			corrupt(&q)
			if err := q.Verify(); err == nil {
				t.Errorf("leaf %d, %s: verified", i, name)
			}
		}
	}
}
