package constitution_test

import (
	"testing"

	"github.com/bizra/bizra/governance/constitution"
)

func defaultConstitution(t testing.TB) *constitution.Constitution {
	t.Helper()
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}
	return c
}
