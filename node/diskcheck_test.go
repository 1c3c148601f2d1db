package node

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestDiskChecks_RunOneAtATimeAndOnceForEachID(t *testing.T) {
	var checks diskChecks
	begins := func(id string) bool {
		_, isNew := checks.begin(id)
		return isNew
	}

	check.Equal(t, []bool{begins("a"), begins("a"), begins("b")}, []bool{true, false, false})
	close(checks.latest.done)
	check.Equal(t, []bool{begins("a"), begins("b")}, []bool{false, true})
}
