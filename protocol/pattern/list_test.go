package pattern

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// listOf returns n distinct patterns whose quoted names and statements total the given number of bytes.
func listOf(n, bytes int) (list []outcome.ListedPattern) {
	for i := range n {
		size := bytes / (n - i)
		name := strconv.Itoa(i)
		list, bytes = append(list, outcome.ListedPattern{Name: name, Statement: strings.Repeat("x", size-len(name)-4)}), bytes-size
	}
	return list
}

// ReadList must accept a list if and only if Fit keeps all of it.
func TestList_EnforcesLimits(t *testing.T) {
	escaped := strings.Repeat("\x01", StatementBytesMax)
	for name, c := range map[string]struct {
		list []outcome.ListedPattern
		fit  int
	}{
		"empty":            {nil, 0},
		"at both limits":   {listOf(ListMax, ListBytesMax), ListMax},
		"one byte more":    {listOf(ListMax, ListBytesMax+1), ListMax - 1},
		"one pattern more": {listOf(ListMax+1, 1000), ListMax},
		"escapes count": {
			[]outcome.ListedPattern{{Name: "a", Statement: escaped}, {Name: "b", Statement: escaped}, {Name: "c", Statement: "short"}},
			2,
		},
		"repeated":      {[]outcome.ListedPattern{{Name: "a", Statement: "b"}, {Name: "a", Statement: "b", Children: 1}}, 1},
		"the same name": {[]outcome.ListedPattern{{Name: "a", Statement: "b"}, {Name: "a", Statement: "c"}}, 2},
		"empty texts":   {[]outcome.ListedPattern{{Name: "a"}, {Statement: "b"}}, 0},
		"texts too long": {
			[]outcome.ListedPattern{{Name: "a", Statement: escaped + "x"}, {Name: escaped[:NameBytesMax+1], Statement: "b"}},
			0,
		},
		"the greatest count": {[]outcome.ListedPattern{{Name: "a", Statement: "b", Children: ChildrenMax}}, 1},
		"wrong counts": {
			[]outcome.ListedPattern{{Name: "a", Statement: "b", Children: ChildrenMax + 1}, {Name: "b", Statement: "b", Children: -1}},
			0,
		},
	} {
		data, err := pci.FromGo(map[string]any{"patterns": ListData(c.list)})
		if err != nil {
			t.Fatal(err)
		}
		o := pci.ReadObject(data)
		read, valid := ReadList(o, "patterns"), c.fit == len(c.list)
		if err := o.Done(); len(Fit(c.list)) != c.fit || (err == nil) != valid || valid && !slices.Equal(read, c.list) {
			t.Errorf("%s: %d fit, want %d; reading gives %d patterns and %v",
				name, len(Fit(c.list)), c.fit, len(read), err)
		}
	}

	if ID("ab", "c") == ID("a", "bc") {
		t.Error("two patterns have the same ID")
	}
}
