package enum

import (
	"math"
	"testing"
)

func TestNames(t *testing.T) {
	type size uint8
	sizes := Names[size]{Kind: "size", List: []string{"small", "large"}}
	for v, name := range sizes.List {
		if got, ok := sizes.Parse(name); !ok || int(got) != v || sizes.String(got) != name {
			t.Errorf("Parse(%q) = %d, %t", name, got, ok)
		}
	}

	if v, ok := sizes.Parse("huge"); ok || v != 0 {
		t.Errorf("an unknown name is parsed as %d, %t", v, ok)
	}

	var v size
	if err := sizes.Read([]byte("huge"), &v); err != nil || v != math.MaxUint8 || sizes.String(v) != "size(255)" {
		t.Errorf("an unknown name is read as %s, %v", sizes.String(v), err)
	}
}
