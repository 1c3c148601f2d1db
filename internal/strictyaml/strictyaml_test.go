package strictyaml

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestDecode_StopsAtFirstRepeatedKey(t *testing.T) {
	const repeats = 1000
	text := []byte("outer:\n" + strings.Repeat("  a: 1\n", repeats))

	var err error
	allocations := testing.AllocsPerRun(1, func() { err = Decode(text, new(map[string]map[string]int), "the manual") })
	check.Equal(t, fmt.Sprint(err), `line 3: mapping key "a" already defined at line 2: see the manual for the format`)
	if allocations > 50*repeats {
		t.Errorf("%d repeated keys took %v allocations, want at most 50 for each", repeats, allocations)
	}
}
